//! `weft apply`: writes the config entries of many files in one transaction.
//!
//! ```text
//! files, marked entries ─> operations ─dry run─> plan ─> compare-and-set operations for its changes ─> commit
//! ```

mod files;
mod saved;
pub(crate) mod transaction;
pub(crate) mod trial;

use serde_json::{Value, json};
use weft_api::wire::config_entry::EntryRow;
use weft_api::wire::plan::{Plan, PlannedChange};
use weft_api::wire::txn::ConfigRequest;
use weft_model::config_entry::KINDS;
use weft_model::txn::MARK;

use crate::changes::{self, NoteFlag};
use crate::client::{Client, HttpFlags, Json, Request, parse_value};
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE, Failure};
use crate::labels;
use crate::output::{self, Format, FormatFlag, printable};
use crate::view::FOUND_FAULT;
use crate::wait::WaitFlags;
use files::Entries;
use saved::SavedPlan;
use transaction::{Step, nothing_written, refused};
use trial::TrialFlags;

/// How often a reviewed plan is checked again because other policy has changed between the check and the commit.
const ATTEMPTS_MAX: usize = 8;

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
    /// Plan that --out has saved; refused if one of its entries has changed since, or if it would do more than it has shown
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
    /// Also overwrite entries that have another mark
    #[arg(long, requires = "mark")]
    take_over: bool,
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

impl Apply {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let saved = self.plan.as_deref().map(SavedPlan::read).transpose()?;
        let note = self.note.or_note(saved.as_ref().and_then(|saved| saved.note.as_deref()));
        let client = note.add_to(self.http.client(env)?);
        let (reviewed, plan) = match saved {
            Some(saved) => self.plan_again(&client, saved).await?,
            None => self.plan_files(&client).await?,
        };
        let report = self.trial.run(&client, transaction::request(&client, &reviewed.steps)).await?;
        if let Some(report) = &report {
            self.format.print(report, |report| trial::listing(report.as_ref()))?;
            if !trial::has_passed(report.typed.as_ref()) {
                return Ok(TRIAL_FAILED);
            }
            if let Some(names) = labels::other_datacenters(&plan.proxies.other_datacenters) {
                self.say(&format!("This is about the primary datacenter. No call was judged in {names}."))?;
            }
        }
        if let Some(file) = &self.out {
            reviewed.save(file).context(format!("cannot write {file}"))?;
            return self
                .say(&format!("The plan is saved. To write it: weft apply {file}{}", self.note.override_flags()));
        }
        if self.dry_run {
            return self.say("Dry run: nothing was written.");
        }
        if !reviewed.steps.is_empty() {
            commit(&client, &reviewed, plan.index, self.plan.is_some() || report.is_some()).await?;
            self.say("Applied.")?;
        }
        self.finish(&client, &reviewed, &plan).await
    }

    /// Makes and prints the plan for the files.
    async fn plan_files(&self, client: &Client) -> Result<(SavedPlan, Plan), Failure> {
        let (steps, pruned_mark) = (self.steps(client).await?, self.mark.clone().filter(|_| self.prune));
        let request = transaction::request(client, &steps).param_if("mark", pruned_mark.as_deref());
        let plan = dry_run(request, &steps).await?;
        let is_listed = |object: &String| steps.iter().any(|step| step.object == *object);
        let added: Vec<_> = plan
            .typed
            .marked
            .iter()
            .flatten()
            .map(changes::object)
            .filter(|object| !is_listed(object) && is_chosen(client, object))
            .collect();
        if !added.is_empty() {
            return Err(nothing_written(
                added.iter().map(|object| format!("{object}: another write has just marked it")),
            ));
        }
        self.format.print(&plan, changes::plan)?;
        self.check_marks(&plan.typed)?;
        let (steps, unchanged) = transaction::planned(&steps, &plan.typed);
        let (note, effects) = (self.note.note().map(str::to_owned), Some(saved::effects(&plan)));
        Ok((SavedPlan { steps, unchanged, pruned_mark, note, index: plan.typed.index, effects }, plan.typed))
    }

    /// Makes and prints the current plan for the steps of a saved one.
    async fn plan_again(&self, client: &Client, saved: SavedPlan) -> Result<(SavedPlan, Plan), Failure> {
        let plan = dry_run(guarded(client, &saved), &saved.steps).await?;
        self.format.print(&plan, changes::plan)?;
        check_reviewed(&saved, &plan)?;
        Ok((saved, plan.typed))
    }

    /// Refuses to overwrite an entry that has another mark, and warns if an entry loses its mark.
    fn check_marks(&self, plan: &Plan) -> Result<(), Failure> {
        let mut taken = Vec::new();
        for PlannedChange { change, .. } in plan.changes.iter().filter(|planned| planned.change.after.is_some()) {
            let mark = |document: &Option<Value>| mark_of(&parse_value(document.as_ref()?).ok()?).cloned();
            let Some(was) = mark(&change.before).filter(|was| Some(was) != mark(&change.after).as_ref()) else {
                continue;
            };
            let object = changes::object(&change.subject);
            if self.mark.is_some() && !self.take_over {
                taken.push(format!("{object}: the entry has the mark {was:?}; overwrite it with --take-over"));
            } else {
                let warning = format!("{object} loses the mark {was:?}, so --prune with that mark will not delete it");
                eprintln!("Warning: {}", printable(&warning));
            }
        }
        if taken.is_empty() { Ok(()) } else { Err(nothing_written(taken)) }
    }

    /// With `--wait`, waits once for all entries. Proxies may still lack the earlier changes of those that this run has left
    /// as they were, and the earlier deletions of entries with the mark. A dry run without changes names these.
    async fn finish(&self, client: &Client, reviewed: &SavedPlan, plan: &Plan) -> CommandResult {
        let (unchanged, mark) = (&reviewed.unchanged, reviewed.pruned_mark.as_deref());
        if !self.wait.wait || (reviewed.steps.is_empty() && unchanged.is_empty()) {
            return Ok(DONE);
        }
        if mark.is_some() && plan.marked.is_none() && reviewed.steps.is_empty() {
            let why = "Cannot wait: the server is too old to name the entries that an earlier run has pruned";
            return Err(Failure::new(why).with_code(FOUND_FAULT));
        }
        if !unchanged.is_empty() {
            let named = transaction::request(client, unchanged)
                .param_if("mark", mark)
                .param("dry-run", "")
                .read::<Plan>()
                .await;
            let named =
                named.context("Committed, but cannot wait").map_err(|failure| failure.with_code(FOUND_FAULT))?;
            if let Some(PlannedChange { change, .. }) = named.changes.first() {
                let why = format!(
                    "Committed, but cannot wait: another write has changed {}",
                    changes::object(&change.subject)
                );
                return Err(Failure::new(printable(&why)).with_code(FOUND_FAULT));
            }
        }
        self.wait.finish_in(self.format.format, client).await
    }

    /// Writes all entries of the files, and deletes those that `--prune` finds.
    async fn steps(&self, client: &Client) -> Result<Vec<Step>, Failure> {
        let entries = files::load(&self.file, client.namespace(), self.mark.as_deref(), self.prune)?;
        let pruned = match self.mark.as_deref().filter(|_| self.prune) {
            Some(mark) => pruned(client, mark, &entries).await?,
            None => Vec::new(),
        };
        let set =
            |(object, (_, entry))| Step { object, config: ConfigRequest { verb: "set".to_owned(), index: 0, entry } };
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
        let stored = client.get(format!("/v1/config/{kind}")).read::<Vec<EntryRow<'_>>>().await;
        let stored = stored.context(format!("Error listing the entries of kind {kind}"))?;
        for entry in stored.iter().filter(|entry| mark_of(entry).is_some_and(|found| found == mark)) {
            // The `mesh` entry has no field `Name`.
            let name = entry.document.name.as_deref().unwrap_or(kind);
            let (verb, index) = ("delete-cas".to_owned(), entry.modify_index);
            let config = ConfigRequest { verb, index, entry: json!({ "Kind": kind, "Name": name }) };
            steps.push(Step { object: format!("{kind}/{name}"), config });
        }
    }
    steps.retain(|step| !kept.contains_key(&step.object) && is_chosen(client, &step.object));
    Ok(steps)
}

/// Whether `KIND/NAME` is in the namespace of the command. `--prune` leaves the other namespaces alone.
fn is_chosen(client: &Client, object: &str) -> bool {
    object.split_once('/').is_some_and(|(_, name)| client.includes(name))
}

fn mark_of<'a>(entry: &'a EntryRow<'_>) -> Option<&'a String> {
    entry.document.meta.as_ref()?.get(MARK)
}

async fn dry_run(request: Request<'_>, steps: &[Step]) -> Result<Json<Plan>, Failure> {
    request.param("dry-run", "").read_json().await.map_err(|error| refused(&error, steps))
}

/// The transaction of a plan. With `--prune`, it fails if an entry with the mark has changed since the plan.
fn request<'a>(client: &'a Client, reviewed: &SavedPlan) -> Request<'a> {
    let (request, mark) = (transaction::request(client, &reviewed.steps), reviewed.pruned_mark.as_deref());
    let index = reviewed.index.filter(|_| mark.is_some() && !reviewed.steps.is_empty()).map(|index| index.to_string());
    request.param_if("mark", mark).param_if("mark-index", index.as_deref())
}

/// Like [`request`], for the dry run whose effects are compared with the reviewed ones.
fn guarded<'a>(client: &'a Client, reviewed: &SavedPlan) -> Request<'a> {
    let index = reviewed.index.filter(|_| reviewed.is_truncated()).map(|index| index.to_string());
    request(client, reviewed).param_if("policy-index", index.as_deref())
}

fn check_reviewed(reviewed: &SavedPlan, plan: &Json<Plan>) -> Result<(), Failure> {
    let unreviewed = reviewed.unreviewed(plan);
    if unreviewed.is_empty() {
        return Ok(());
    }
    let reason = match reviewed.effects {
        Some(_) => "not in the reviewed plan",
        None => "not known to be reviewed, because an earlier version has saved the plan",
    };
    let lines = unreviewed.into_iter().map(|effect| format!("{reason}: {effect}"));
    Err(nothing_written(lines.chain(["Make a new plan, and review it.".to_owned()])))
}

/// Writes the steps. `is_delayed`: time has passed since the review, so the write depends on the state at `planned_at`, whose
/// effects are reviewed ones.
async fn commit(
    client: &Client,
    reviewed: &SavedPlan,
    mut planned_at: Option<u64>,
    is_delayed: bool,
) -> Result<(), Failure> {
    let steps = &reviewed.steps;
    for _ in 0..ATTEMPTS_MAX {
        let index = planned_at.filter(|_| is_delayed).map(|index| index.to_string());
        let Err(error) = request(client, reviewed).param_if("policy-index", index.as_deref()).send().await else {
            return Ok(());
        };
        if !is_delayed || !transaction::errors(&error).iter().any(|(position, _)| *position >= steps.len()) {
            return Err(refused(&error, steps));
        }
        let plan = dry_run(guarded(client, reviewed), steps).await?;
        check_reviewed(reviewed, &plan)?;
        planned_at = plan.typed.index;
    }
    Err(nothing_written(["other writes keep changing the policy: try again".to_owned()]))
}
