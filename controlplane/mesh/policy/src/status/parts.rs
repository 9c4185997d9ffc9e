//! The overview of the mesh: one line for each area, which summarizes the conditions in it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::condition::{Condition, Grade, SubjectRow};
use super::table::{Area, Code};

/// The label of the subjects that the count at the beginning of a line leaves out.
pub const NOT: &str = "not: ";

/// The most names in one clause.
const NAMES_MAX: usize = 3;

/// One line in the overview of the mesh.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "StatusPart"))]
#[serde(rename_all = "PascalCase", default)]
pub struct Part {
    /// The area, such as `Servers` or `Proxies`.
    pub name: String,
    pub state: PartState,
    /// The conditions of the area in words.
    pub summary: String,
    /// The command that tells more.
    pub next: Option<String>,
}

/// The state of the worst condition in an area. `note` is something that may be intended, such as a refused call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum PartState {
    Well,
    Note,
    Failing,
    #[default]
    #[serde(other)]
    Unknown,
}

impl From<Grade> for PartState {
    fn from(grade: Grade) -> Self {
        match grade {
            Grade::Holds => Self::Well,
            Grade::Note => Self::Note,
            Grade::Unknown => Self::Unknown,
            Grade::Fault => Self::Failing,
        }
    }
}

/// What the readable rows have in one area.
#[derive(Default)]
struct Tally<'a> {
    /// The subjects that the line counts, and those among them that are in order.
    total: usize,
    good: usize,
    conditions: Vec<&'a Condition>,
}

/// The conditions whose subjects a line counts.
const COUNTED: [Code; 7] = [
    Code::ServerHealthy,
    Code::AgentConnected,
    Code::ServiceAvailable,
    Code::ProxyConnected,
    Code::InvariantProven,
    Code::LinkReachable,
    Code::LinkCurrent,
];

/// Lists the first names, and counts the others: `a, b, c and 2 more`.
#[must_use]
pub fn abbreviated(names: &[impl AsRef<str>]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(AsRef::as_ref)).join(", ");
    if names.len() <= NAMES_MAX { first } else { format!("{first} and {} more", names.len() - NAMES_MAX) }
}

/// `reads_all`: whether the reader may read the whole mesh.
pub(super) fn of(rows: &[&SubjectRow], failure_tolerance: Option<u32>, reads_all: bool) -> Vec<Part> {
    let mut tallies = BTreeMap::from([Area::Services, Area::Config].map(|area| (area, Tally::default())));
    for row in rows {
        let kind = row.subject.kind;
        for code in COUNTED.into_iter().filter(|code| row.needs(*code)) {
            let is_left_out = |condition: &Condition| {
                let is_counted = condition.label == NOT || (condition.code == code && condition.grade != Grade::Holds);
                is_counted && condition.code.area(kind) == code.area(kind)
            };
            let tally = tallies.entry(code.area(kind)).or_default();
            tally.total += 1;
            tally.good += usize::from(!row.conditions.iter().any(is_left_out));
        }
        for condition in &row.conditions {
            tallies.entry(condition.code.area(kind)).or_default().conditions.push(condition);
        }
    }

    // A condition that is still settling does not open a line of its own. A failed check does, because it may be a crash.
    let is_quiet = |condition: &&Condition| condition.is_settling && condition.code != Code::ChecksPassing;
    tallies.retain(|area, tally| {
        [Area::Services, Area::Config].contains(area) || tally.total > 0 || !tally.conditions.iter().all(is_quiet)
    });
    tallies.into_iter().map(|(area, tally)| part(area, tally, failure_tolerance, reads_all)).collect()
}

fn part(area: Area, mut tally: Tally<'_>, failure_tolerance: Option<u32>, reads_all: bool) -> Part {
    tally.conditions.sort_by_key(|condition| std::cmp::Reverse(condition.effective_grade()));
    let worst = tally.conditions.first().filter(|condition| condition.effective_grade() != Grade::Holds);

    let is_outage = |condition: &&&Condition| {
        [Code::HasLeader, Code::HasAuthority, Code::FederationSound].contains(&condition.code) && !condition.is_settling
    };
    let mut summary = Vec::from_iter(headline(area, &tally));
    if let Some(outage) = tally.conditions.iter().find(is_outage) {
        summary = vec![outage.evidence_for(reads_all).to_owned()];
    } else if area != Area::Config {
        summary.extend(clauses(&tally.conditions, reads_all));
        if area == Area::Servers && tally.total > 0 {
            summary.extend(failure_tolerance.map(tolerance));
        }
    }

    let is_empty_mesh = area == Area::Services && tally.total == 0;
    let next = worst.map(|condition| condition.next.clone());
    Part {
        name: format!("{area:?}"),
        state: worst.map_or(Grade::Holds, |condition| condition.grade).into(),
        summary: summary.join("; "),
        next: next.or_else(|| is_empty_mesh.then(|| "weft services register --help".to_owned())),
    }
}

fn headline(area: Area, Tally { total, good, conditions }: &Tally<'_>) -> Option<String> {
    let counted = |word: &str| (*total > 0).then(|| format!("{good} of {total} {word}"));
    let with = |grade| conditions.iter().filter(|condition| condition.grade == grade).count();

    match area {
        Area::Servers => counted("healthy"),
        Area::Agents => counted("client agents connected"),
        Area::Proxies => counted("synced"),
        Area::Invariants => counted("assertions proven"),
        Area::Datacenter => counted("others reachable"),
        Area::Peers => counted("active"),
        Area::Lag => conditions.is_empty().then(|| "replication is up to date".to_owned()),
        Area::Services if *total == 0 => Some("none is registered".to_owned()),
        Area::Services if conditions.is_empty() => Some(format!("{total} registered, none failing")),
        Area::Services => Some(format!("{total} registered")),
        Area::Config if conditions.is_empty() => Some("no errors, no warnings".to_owned()),
        Area::Config => Some(format!("errors: {}, warnings: {}", with(Grade::Fault), with(Grade::Note))),
        Area::Certificates
        | Area::Reports
        | Area::Instances
        | Area::Refused
        | Area::Machines
        | Area::Protection
        | Area::Canaries
        | Area::Groups
        | Area::Backups
        | Area::Limits => None,
    }
}

/// A clause for each label. Briefs without a label are sentences, of which one is enough.
fn clauses(conditions: &[&Condition], reads_all: bool) -> Vec<String> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for condition in conditions {
        let label = if condition.is_settling { "settling: " } else { condition.label };
        match groups.iter_mut().find(|(known, _)| *known == label) {
            Some((_, briefs)) => briefs.push(condition.brief_for(reads_all)),
            None => groups.push((label, vec![condition.brief_for(reads_all)])),
        }
    }

    let clause = |(label, mut briefs): (&str, Vec<&str>)| {
        if !label.is_empty() {
            briefs.sort_unstable();
            briefs.dedup();
            return format!("{}{}", label.trim_start(), abbreviated(&briefs));
        }
        match briefs.len() {
            1 => briefs[0].to_owned(),
            count => format!("{}; and {} more", briefs[0], count - 1),
        }
    };
    groups.into_iter().map(clause).collect()
}

fn tolerance(count: u32) -> String {
    if count == 0 { "none may fail".to_owned() } else { format!("{count} may fail") }
}
