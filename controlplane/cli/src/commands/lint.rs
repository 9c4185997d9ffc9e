//! `weft lint`: likely mistakes in config entries and registrations.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weft_server::snapshot_lint;

use super::config::validate;
use crate::client::{Client, HttpFlags};
use crate::document::{self, Document};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure, plain_io};
use crate::figures::rows;
use crate::input;
use crate::output::{plain, printable};
use crate::view::{View, ViewFlags};

/// Find likely mistakes in config entries and registrations
///
/// Without files, the command checks what the cluster has stored. With files, it checks what writing these config
/// entries would bring, and writes nothing. Codes in the Meta key "weft-lint-ignore" of an entry or a service are not
/// reported for it. Exit code 0 means that there is no error and no warning, 2 that there is one, 1 that the check
/// was not possible.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft lint
  weft lint api-defaults.hcl api-router.hcl
  weft lint --snapshot before-upgrade.snap --encrypt-file join.secret
  weft lint --format json")]
pub(crate) struct Lint {
    /// Files with one config entry each, in JSON or HCL; "-" is standard input
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    /// Check the state in this snapshot file instead of a cluster, for example before an upgrade
    #[arg(long, value_name = "FILE", conflicts_with_all = ["files", "watch"])]
    snapshot: Option<PathBuf>,
    /// File with the join secret that has encrypted the snapshot
    #[arg(long, value_name = "FILE", requires = "snapshot")]
    encrypt_file: Option<PathBuf>,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

const PATH: &str = "/v1/weft/lint";

impl Lint {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        if let Some(snapshot) = &self.snapshot {
            return self.view.show(async || self.read_snapshot(snapshot).map(view)).await;
        }
        let client = self.http.client(env)?;
        self.view.show(async || self.read(&client).await).await
    }

    async fn read(&self, client: &Client) -> Result<View, Failure> {
        let documents = self.files.iter().map(|file| document::load(file)).collect::<Result<Vec<_>, _>>()?;
        let invalid: Vec<_> =
            self.files.iter().zip(&documents).filter_map(|(file, entry)| invalid(file, entry)).collect();
        let json = match documents.as_slice() {
            _ if !invalid.is_empty() => Ok(invalid.into()),
            [] => client.get(PATH).fetch().await,
            entries => client.post(PATH).json(entries.iter().map(|entry| entry.value.clone()).collect()).fetch().await,
        };
        json.context("Error checking the configuration").map(view)
    }

    fn read_snapshot(&self, path: &Path) -> Result<Value, Failure> {
        let secrets = self.encrypt_file.as_ref().map(|file| input::text(file).context(file.display())).transpose()?;
        let file = File::open(path).map_err(|error| plain_io(&error)).context(path.display())?;
        let findings = snapshot_lint::findings(BufReader::new(file), &secrets.unwrap_or_default());
        Ok(json!(findings.context(path.display())?))
    }
}

fn view(json: Value) -> View {
    let findings = rows(&json);
    let text = if findings.is_empty() { "No findings.\n".to_owned() } else { findings.iter().map(lines).collect() };
    View { text, has_fault: findings.iter().any(|finding| finding["Severity"] != "info"), json }
}

/// The finding for a file that is no valid config entry, with the position of each fault.
fn invalid(file: &str, entry: &Document) -> Option<Value> {
    let message = entry.faults(&validate(&entry.value).err()?).split_whitespace().collect::<Vec<_>>().join(" ");
    let fix = "Correct the file";
    Some(json!({"Severity": "error", "Kind": "file", "Name": file, "Code": "invalid", "Message": message, "Fix": fix}))
}

fn lines(finding: &Value) -> String {
    let [severity, code, kind, name, message, fix] =
        ["Severity", "Code", "Kind", "Name", "Message", "Fix"].map(|key| printable(&plain(&finding[key])));
    format!("{severity} [{code}] {kind} {name}: {message}\n  {fix}.\n")
}
