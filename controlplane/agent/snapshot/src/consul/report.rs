//! The report on the restore of a snapshot of Consul.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What a restore does with the records of a snapshot of Consul. A snapshot of weft has no rows.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    pub rows: Vec<ReportRow>,
}

/// The objects of one kind that are treated alike, for the same reason.
#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RestoredObjects"))]
#[serde(rename_all = "PascalCase")]
pub struct ReportRow {
    pub treatment: Treatment,
    /// The kind of the objects.
    pub kind: String,
    /// Their number.
    pub count: usize,
    /// Most objects that are taken are only counted.
    pub names: Vec<String>,
    /// Why they are treated so.
    pub reason: String,
}

/// What a restore does with some objects of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "RestoreTreatment"))]
#[serde(rename_all = "kebab-case")]
pub enum Treatment {
    Taken,
    /// Stored in another form or with another effect than in Consul.
    Changed,
    /// Not taken, because weft or its clients create their own.
    LeftOut,
    /// Cannot be taken. The restore needs the operator's consent.
    #[serde(other)]
    Lost,
}

impl Report {
    pub fn with(&self, treatment: Treatment) -> impl Iterator<Item = &ReportRow> {
        self.rows.iter().filter(move |row| row.treatment == treatment)
    }

    #[must_use]
    pub fn count(&self, treatment: Treatment) -> usize {
        self.with(treatment).map(|row| row.count).sum()
    }
}

impl fmt::Display for ReportRow {
    /// One line. Only the names of objects that are left out are shortened.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LEFT_OUT_MAX: usize = 5;
        f.write_str(&self.kind)?;
        if self.treatment == Treatment::LeftOut && self.names.len() > LEFT_OUT_MAX {
            write!(f, " ({}, ...)", self.names[..LEFT_OUT_MAX].join(", "))?;
        } else if !self.names.is_empty() {
            write!(f, " ({})", self.names.join(", "))?;
        }
        if !self.reason.is_empty() {
            write!(f, ": {}", self.reason.split_whitespace().collect::<Vec<_>>().join(" "))?;
        }
        Ok(())
    }
}
