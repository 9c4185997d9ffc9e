//! `weft lint`: likely mistakes in config entries and registrations.

use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use serde_json::json;
use weft_mesh::lint::Severity;
use weft_server::snapshot_lint;
use weft_state::wire::OpenEnum;

use super::config::validate;
use crate::client::{Client, HttpFlags, Json};
use crate::document::{self, Document};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure, plain_io};
use crate::input;
use crate::output::printable;
use crate::view::{View, ViewFlags};

/// Find likely mistakes in config entries and registrations
///
/// Without files, the command checks what the cluster has stored. With files, it checks the state after these config
/// entries are written, but writes nothing. Codes in the Meta key "weft-lint-ignore" of an entry or a service are not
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

/// A finding of this or another version.
type Finding = weft_mesh::lint::Finding<String, OpenEnum<Severity>>;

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
            _ if !invalid.is_empty() => Ok(json!(invalid)),
            [] => client.get(PATH).fetch().await,
            entries => client.post(PATH).json(entries.iter().map(|entry| entry.value.clone()).collect()).fetch().await,
        };
        json.and_then(Json::of).context("Error checking the configuration").map(view)
    }

    fn read_snapshot(&self, path: &Path) -> Result<Json<Vec<Finding>>, Failure> {
        let secrets = self.encrypt_file.as_ref().map(|file| input::text(file).context(file.display())).transpose()?;
        let file = File::open(path).map_err(|error| plain_io(&error)).context(path.display())?;
        let findings = snapshot_lint::findings(BufReader::new(file), &secrets.unwrap_or_default());
        Json::of(json!(findings.context(path.display())?)).context(path.display())
    }
}

fn view(Json { typed: findings, raw: json }: Json<Vec<Finding>>) -> View {
    let text = if findings.is_empty() { "No findings.\n".to_owned() } else { findings.iter().map(lines).collect() };
    View { text, has_fault: findings.iter().any(|finding| !finding.severity.is(Severity::Info)), json }
}

/// The finding for a file that is no valid config entry, with the position of each fault.
fn invalid(file: &str, entry: &Document) -> Option<Finding> {
    let message = entry.faults(&validate(&entry.value).err()?).split_whitespace().collect::<Vec<_>>().join(" ");
    let [kind, name, code, fix] = ["file", file, "invalid", "Correct the file"].map(str::to_owned);
    Some(Finding { severity: Severity::Error.into(), kind, name, code, message, fix })
}

fn lines(Finding { severity, kind, name, code, message, fix }: &Finding) -> String {
    format!("{}\n  {}.\n", printable(&format!("{severity} [{code}] {kind} {name}: {message}")), printable(fix))
}
