//! Marks, by which a folder owns its entries.

use serde_json::{Value, json};
use weft_model::config_entry::ConfigEntry;
use weft_model::txn::MARK;

use super::files::Purpose;

/// The flags for the entries that a folder owns.
#[derive(Debug, clap::Args)]
pub(crate) struct MarkFlags {
    /// Mark the entries with this name, in their Meta key "weft-apply"
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(super) mark: Option<String>,
    /// Delete the entries that have the mark and are in no file; with --base and no mark, all that are in no file
    #[arg(long)]
    pub(super) prune: bool,
    /// Also overwrite entries that have another mark; without --mark, remove their mark
    #[arg(long)]
    take_over: bool,
}

impl MarkFlags {
    pub(crate) const fn is_given(&self) -> bool {
        self.mark.is_some() || self.prune || self.take_over
    }

    pub(crate) const fn purpose(&self) -> Purpose {
        if self.prune { Purpose::Prune } else { Purpose::Write }
    }

    /// The mark whose entries are deleted if no file has them.
    pub(crate) fn pruned(&self) -> Option<&str> {
        if self.prune { self.mark.as_deref() } else { None }
    }

    /// Gives a document without a mark that of the `stored` entry. Returns whether it has done so.
    pub(crate) fn keep(&self, stored: &Value, document: &mut Value) -> bool {
        if self.take_over || of(document).is_some() {
            return false;
        }
        let Some(mark) = of_stored(stored) else { return false };

        set(document, &mark);
        true
    }

    /// Why a document may not replace the `stored` entry.
    pub(crate) fn refusal(&self, stored: &Value, document: &Value) -> Option<String> {
        let was = of_stored(stored)?;
        let is = of(document)?;
        (was != is && !self.take_over).then(|| format!("the entry has the mark {was:?}; overwrite it with --take-over"))
    }
}

/// The mark of an entry as the API returns it.
pub(crate) fn of_stored(entry: &Value) -> Option<String> {
    super::stored::meta(entry, MARK)
}

/// The mark in a document as its author has spelt it.
pub(crate) fn of(document: &Value) -> Option<String> {
    ConfigEntry::decode(document.clone()).ok()?.meta().get(MARK).cloned()
}

/// Marks a config entry. The default policy has no mark.
pub(super) fn set(document: &mut Value, mark: &str) {
    if let (Ok(entry), Some(fields)) = (ConfigEntry::decode(document.clone()), document.as_object_mut()) {
        let mut meta = json!(entry.meta());
        meta[MARK] = mark.into();
        fields.retain(|key, _| !key.eq_ignore_ascii_case("meta"));
        fields.insert("Meta".to_owned(), meta);
    }
}
