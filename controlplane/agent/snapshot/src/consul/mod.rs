//! Converts the state in a snapshot of Consul into a state of weft.
//!
//! ```text
//! state.bin ─records─> Packed ─document─> JSON ─one module for each area─> Command ─apply─> State
//!                                                                       └─> Report
//! ```
//!
//! The commands pass the validation and sealing of other writes, and are applied to an empty state in memory. Nothing is
//! proposed here: the caller restores the result like any snapshot, all at once.

mod acl;
mod auth_method;
mod ca;
mod catalog;
mod config_entry;
mod document;
mod intention;
mod kv;
mod namespace;
mod other;
mod packed;
mod protobuf;
mod records;
pub mod report;
mod token;

use std::collections::BTreeMap;

use weft_ca::seal::{Keyring, SealError};
use weft_host::access::AccessControl;
use weft_host::sealing;
use weft_model::feature::LEVEL;
use weft_model::intention::DefaultPolicy;
use weft_model::{Command, Datacenter, Reply, Timestamp};
use weft_state::State;

use crate::consul::report::{Report, ReportRow, Treatment};
use records::{RECORDS_MAX, Records};

/// Why a snapshot of Consul cannot be converted at all. Single objects that are lost are in the [`Report`] instead.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    #[error("cannot read the header of state.bin: {0}")]
    DamagedHeader(String),
    #[error("the header of state.bin has no LastIndex")]
    NoLastIndex,
    #[error("state.bin has more than {RECORDS_MAX} records")]
    TooManyRecords,
    #[error("cannot read the record of type {kind} at byte {offset} of state.bin: {reason}")]
    DamagedRecord { kind: u8, offset: usize, reason: String },
    #[error(transparent)]
    Seal(#[from] SealError),
    /// A part without which the state is unusable, such as the CA, cannot be imported.
    #[error("{0}")]
    Import(String),
}

/// Whether a `state.bin` that is not encrypted is Consul's: that begins with a MessagePack map, and weft's with a small
/// format number.
#[must_use]
pub fn is_consul(state: &[u8]) -> bool {
    matches!(state, [0x80..=0x8f, ..])
}

/// What a restore would do with the records, as far as that can be known without the cluster.
///
/// # Errors
/// The state is damaged or exceeds a limit.
pub fn inspect(state: &[u8]) -> Result<Report, ConvertError> {
    let present = State::default();
    let keys = Keyring::default();
    Ok(convert(state, &Target::unknown(&present, &keys, weft_host::now()))?.1)
}

/// The cluster into which the snapshot is restored. `None` means that the cluster is not known.
pub struct Target<'a> {
    pub present: &'a State,
    pub datacenter: Option<&'a Datacenter>,
    pub access: Option<&'a dyn AccessControl>,
    pub default_policy: Option<DefaultPolicy>,
    /// Consul's default intention policy, if the operator has named it.
    pub stated_policy: Option<DefaultPolicy>,
    pub keys: &'a Keyring,
    pub reveals_secrets: bool,
    pub now: Timestamp,
}

impl<'a> Target<'a> {
    /// A cluster whose settings are not known.
    #[must_use]
    pub fn unknown(present: &'a State, keys: &'a Keyring, now: Timestamp) -> Self {
        Self {
            present,
            datacenter: None,
            access: None,
            default_policy: None,
            stated_policy: None,
            keys,
            reveals_secrets: false,
            now,
        }
    }
}

/// The state with all records that can be taken. The report has the others.
///
/// # Errors
/// The state is damaged or exceeds a limit, or this server cannot seal secrets.
pub fn convert(state: &[u8], target: &Target<'_>) -> Result<(State, Report), ConvertError> {
    if target.keys.is_empty() {
        sealing::allow_clear_text(target.present)?;
    }

    let records = Records::split(state)?;
    let mut import = Import { target, records, state: State::default(), has_namespaces: false, rows: BTreeMap::new() };
    import.all_records().map_err(ConvertError::Import)?;
    Ok(import.finish())
}

/// A conversion in progress.
struct Import<'a> {
    target: &'a Target<'a>,
    /// The records that no step has read yet.
    records: Records<'a>,
    state: State,
    /// Whether an instance, a config entry or an intention of the snapshot is outside `default`.
    has_namespaces: bool,
    /// The number and the names of the objects, by their treatment, their kind and the reason.
    rows: BTreeMap<(Treatment, String, String), (usize, Vec<String>)>,
}

impl Import<'_> {
    fn all_records(&mut self) -> Result<(), String> {
        self.apply(Command::Level(LEVEL))?;
        self.ca()?;
        self.catalog();
        self.config_entries()?;
        self.acls()?;
        self.default_policy()?;
        self.keys();
        self.other_records();
        Ok(())
    }

    fn apply(&mut self, command: Command) -> Result<Reply, String> {
        let command = sealing::seal(self.target.keys, &self.state, command).map_err(|error| error.to_string())?;
        let applied = self.state.after(command, self.target.now);
        self.state = applied.state;
        applied.reply.map_err(|error| error.to_string())
    }

    /// Adds an object to the report. An empty name is not listed.
    fn note(&mut self, treatment: Treatment, kind: &str, name: &str, reason: &str) {
        let (count, names) = self.rows.entry((treatment, kind.to_owned(), reason.to_owned())).or_default();
        *count += 1;
        names.extend((!name.is_empty()).then(|| name.to_owned()));
    }

    /// Reports an object as taken or lost. Returns whether it was taken.
    fn report<T>(&mut self, kind: &str, name: &str, result: Result<T, String>) -> bool {
        match &result {
            Ok(_) => self.note(Treatment::Taken, kind, "", ""),
            Err(reason) => self.note(Treatment::Lost, kind, name, reason),
        }
        result.is_ok()
    }

    fn finish(self) -> (State, Report) {
        let row = |((treatment, kind, reason), (count, names))| ReportRow { treatment, kind, count, names, reason };
        (self.state, Report { rows: self.rows.into_iter().map(row).collect() })
    }
}
