//! `weft apply`: writes the config entries of many files in one transaction.
//!
//! ```text
//! files, marked entries ─> operations ─dry run─> plan ─> compare-and-set operations for its changes ─> commit
//! ```

mod files;
mod trial;

use std::io::Write as _;

use http::StatusCode;
use serde_json::{Value, json};
use weft_model::config_entry::KINDS;

use crate::changes::{self, NoteFlag};
use crate::client::{Client, ClientError, HttpFlags};
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE, Failure};
use crate::figures::rows;
use crate::input;
use crate::output::{self, Format, FormatFlag, plain, printable};
use crate::wait::WaitFlags;
use files::{Entries, MARK};
use trial::TrialFlags;

/// The exit code if a trial exceeds its budget, or its result is not known.
const TRIAL_FAILED: u8 = 2;

/// Write the config entries of files and folders in one transaction
///
/// All entries are written as one revision, or none. Discovery chains are checked on the result, so the order of the
/// files does not matter. The command first prints the plan: the fields that change, and the proxies that get another
/// configuration.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft apply -f policies/ --dry-run
  weft apply -f policies/ --mark shop --prune --note 'release 81'
  weft apply -f policies/ --trial 10m --max-refused 0
  weft apply -f policies/ --out plan.json        # review the plan, then:
  weft apply plan.json")]
pub(crate) struct Apply {
    /// Plan that --out has saved; refused if one of its entries has changed since
    #[arg(value_name = "PLAN", conflicts_with_all = ["file", "mark", "out"])]
    plan: Option<String>,
    /// File with one config entry, or folder of such .hcl, .json and .toml files; may be given several times
    #[arg(long, short = 'f', value_name = "PATH", required_unless_present = "plan")]
    file: Vec<String>,
    /// Print the plan, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Save the plan in this file, and write nothing to the cluster
    #[arg(long, value_name = "FILE")]
    out: Option<String>,
    /// Mark the entries with this name, in their Meta key "weft-apply"
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    mark: Option<String>,
    /// Delete the entries that have the mark and are in no file
    #[arg(long, requires = "mark")]
    prune: bool,
    #[command(flatten)]
    trial: TrialFlags,
    #[command(flatten)]
    note: NoteFlag,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

/// An operation of a transaction, with the `kind/name` of its entry.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Step {
    object: String,
    config: Value,
}

impl Apply {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.note.add_to(self.http.client(env)?);
        let steps = match &self.plan {
            Some(file) => saved(file)?,
            None => self.steps(&client).await?,
        };
        let plan = plan(&client, &steps).await?;
        match self.format.format {
            Format::Json => output::print_json(&plan)?,
            Format::Pretty => output::print(&changes::plan(&plan))?,
        }
        let changing = planned(&steps, &plan);
        if let Some(report) = self.trial.run(&client, client.put("/v1/txn").json(body(&changing))).await? {
            match self.format.format {
                Format::Json => output::print_json(&report)?,
                Format::Pretty => output::print(&trial::listing(&report))?,
            }
            if !trial::has_passed(&report) {
                return Ok(TRIAL_FAILED);
            }
        }
        if let Some(file) = &self.out {
            save(file, &changing).context(format!("cannot write {file}"))?;
            return self.say(&format!("The plan is saved. To write it: weft apply {file}"));
        }
        if self.dry_run {
            return self.say("Dry run: nothing was written.");
        }
        if !changing.is_empty() {
            commit(&client, &changing).await?;
            self.say("Applied.")?;
            let is_unchanged = |step: &&Step| !changing.iter().any(|changed| changed.object == step.object);
            let unchanged: Vec<_> = steps.iter().filter(is_unchanged).cloned().collect();
            if self.wait.wait && !unchanged.is_empty() {
                self::plan(&client, &unchanged).await?;
            }
        } else if steps.is_empty() {
            return Ok(DONE);
        }
        // A plan without changes has named the last changes of its entries, which proxies may still lack.
        self.wait.finish_in(self.format.format, &client).await
    }

    /// Writes all entries of the files, and deletes those that `--prune` finds.
    async fn steps(&self, client: &Client) -> Result<Vec<Step>, Failure> {
        let entries = files::load(&self.file, self.mark.as_deref())?;
        let pruned = match self.mark.as_deref().filter(|_| self.prune) {
            Some(mark) => pruned(client, mark, &entries).await?,
            None => Vec::new(),
        };
        let set = |(object, (_, entry))| Step { object, config: json!({ "Verb": "set", "Entry": entry }) };
        Ok(entries.into_iter().map(set).chain(pruned).collect())
    }

    /// Prints the last line, unless the output is JSON.
    fn say(&self, line: &str) -> CommandResult {
        if self.format.format == Format::Pretty {
            output::print(line)?;
        }
        Ok(DONE)
    }
}

/// Deletes the stored entries that have the mark and are not among `kept`.
async fn pruned(client: &Client, mark: &str, kept: &Entries) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for kind in KINDS.iter().map(|row| row.name) {
        let stored = client.get(format!("/v1/config/{kind}")).fetch().await;
        let stored = stored.context(format!("Error listing the entries of kind {kind}"))?;
        for entry in rows(&stored).iter().filter(|entry| entry["Meta"][MARK] == mark) {
            // The `mesh` entry has no field `Name`.
            let name = entry["Name"].as_str().unwrap_or(kind);
            let config =
                json!({ "Verb": "delete-cas", "Index": entry["ModifyIndex"], "Entry": { "Kind": kind, "Name": name } });
            steps.push(Step { object: format!("{kind}/{name}"), config });
        }
    }
    steps.retain(|step| !kept.contains_key(&step.object));
    Ok(steps)
}

async fn plan(client: &Client, steps: &[Step]) -> Result<Value, Failure> {
    let plan = client.put("/v1/txn").param("dry-run", "").json(body(steps)).fetch().await;
    plan.map_err(|error| refused(&error, steps))
}

/// The steps that change something, each on the condition that its entry is still as in the plan.
fn planned(steps: &[Step], plan: &Value) -> Vec<Step> {
    let pin = |mut step: Step| {
        let change = rows(&plan["Changes"]).iter().find(|change| changes::object(change) == step.object)?;
        step.config["Verb"] = if change["After"].is_null() { "delete-cas" } else { "cas" }.into();
        step.config["Index"] = change["ModifyIndex"].clone();
        Some(step)
    };
    steps.iter().cloned().filter_map(pin).collect()
}

async fn commit(client: &Client, steps: &[Step]) -> Result<(), Failure> {
    client.put("/v1/txn").json(body(steps)).send().await.map(drop).map_err(|error| refused(&error, steps))
}

fn body(steps: &[Step]) -> Value {
    steps.iter().map(|step| json!({ "Config": step.config })).collect()
}

/// The error for a transaction that has failed, with the entry of each operation that was refused.
fn refused(error: &ClientError, steps: &[Step]) -> Failure {
    let outcome = if let ClientError::Status { status: StatusCode::CONFLICT, text, .. } = error {
        serde_json::from_str(text).unwrap_or_default()
    } else {
        Value::Null
    };
    let line = |error: &Value| {
        let step = error["OpIndex"].as_u64().and_then(|at| steps.get(usize::try_from(at).ok()?));
        let what = plain(&error["What"]).split_whitespace().collect::<Vec<_>>().join(" ");
        let what =
            if what.ends_with("index is stale") { "the entry has changed since the plan was made" } else { &what };
        format!("\n  {}", printable(&format!("{}: {what}", step.map_or("", |step| &step.object))))
    };
    match rows(&outcome["Errors"]) {
        [] => Failure::new(format!("Error applying the config entries: {error}")),
        errors => Failure::new(format!("Nothing was written:{}", errors.iter().map(line).collect::<String>())),
    }
}

fn saved(file: &str) -> Result<Vec<Step>, Failure> {
    let hint = format!("{file} is no plan of --out; config entries need -f");
    let text = input::text(file).context(&hint)?;
    let steps: Vec<Step> = serde_json::from_str(&text).context(&hint)?;
    if steps.iter().all(|step| step.config.is_object()) { Ok(steps) } else { Err(Failure::new(hint)) }
}

/// Only the user can read the file, because an entry can contain a private key.
fn save(file: &str, steps: &[Step]) -> std::io::Result<()> {
    let folder = std::path::Path::new(file).parent().filter(|folder| !folder.as_os_str().is_empty());
    let mut draft = tempfile::NamedTempFile::new_in(folder.unwrap_or_else(|| ".".as_ref()))?;
    writeln!(draft, "{}", output::json_text(&json!(steps), "  "))?;
    draft.persist(file).map(drop).map_err(|error| error.error)
}
