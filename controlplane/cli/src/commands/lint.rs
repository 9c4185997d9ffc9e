//! `weft lint`: likely mistakes in config entries and registrations.

use serde_json::{Value, json};

use super::config::validate;
use crate::client::{Client, HttpFlags};
use crate::document::{self, Document};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::figures::rows;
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
  weft lint --format json")]
pub(crate) struct Lint {
    /// Files with one config entry each, in JSON or HCL; "-" is standard input
    #[arg(value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    view: ViewFlags,
    #[command(flatten)]
    http: HttpFlags,
}

const PATH: &str = "/v1/weft/lint";

impl Lint {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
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
        let json = json.context("Error checking the configuration")?;
        let findings = rows(&json);
        let text = if findings.is_empty() { "No findings.\n".to_owned() } else { findings.iter().map(lines).collect() };
        Ok(View { text, has_fault: findings.iter().any(|finding| finding["Severity"] != "info"), json })
    }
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
