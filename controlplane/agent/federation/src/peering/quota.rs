//! Limits what a cluster peer can make this cluster store.

use std::collections::BTreeMap;

use weft_host::limits::PEER_BYTES_MAX;
use weft_model::replication::{Change, Row, RowKey};

use super::description;

/// The sizes of the rows that one stream has sent. A stream begins with all rows, so these are the stored ones.
#[derive(Default)]
pub(super) struct Quota {
    sizes: BTreeMap<RowKey, usize>,
    total: usize,
}

impl Quota {
    /// Checks the next change of the stream, and counts it.
    pub(super) fn admit(&mut self, change: &Change) -> Result<(), String> {
        if let Change::Set(Row::Peer(cluster)) = change {
            description::check(cluster)?;
        }
        // No change removes a revocation, so the state limits their number instead.
        if matches!(change, Change::Set(Row::Revocation(..))) {
            return Ok(());
        }

        self.total -= self.sizes.remove(&change.key()).unwrap_or(0);
        if let Change::Set(row) = change {
            let size = weft_state::row_size(row).map_err(|error| error.to_string())?;
            self.sizes.insert(change.key(), size);
            self.total += size;
        }
        if self.total > PEER_BYTES_MAX {
            return Err(format!(
                "the peer exports more than {} MiB: export fewer services there",
                PEER_BYTES_MAX >> 20
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use weft_model::catalog::Indexed;
    use weft_model::config_entry::ConfigEntry;

    use super::*;

    #[test]
    fn replaced_and_removed_rows_do_not_count() -> Result<(), Box<dyn std::error::Error>> {
        let row = |number: usize| -> Result<Change, Box<dyn std::error::Error>> {
            let name = format!("{number}{}", "x".repeat(1 << 20));
            let entry = ConfigEntry::decode(serde_json::json!({"Kind": "service-defaults", "Name": name}))?;
            Ok(Change::Set(Row::Entry(Indexed { value: entry.into(), create_index: 1, modify_index: 1 })))
        };
        let mut quota = Quota::default();
        for number in (0..63).chain(0..3) {
            quota.admit(&row(number)?)?;
        }
        quota.admit(&Change::Remove(row(0)?.key()))?;
        quota.admit(&row(63)?)?;
        assert!(quota.admit(&row(64)?).is_err_and(|why| why.contains("64 MiB")));
        Ok(())
    }
}
