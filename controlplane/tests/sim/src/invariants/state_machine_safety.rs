//! State Machine Safety: an applied entry has the same bytes at the same index on every server.

use std::collections::{BTreeMap, HashMap};

use crate::cluster::Cluster;

#[derive(Default)]
pub(crate) struct AppliedEntries {
    entries: BTreeMap<u64, Vec<u8>>,
    /// The log index up to which each server's entries were compared with those of the others. It starts again at 0
    /// when the server restarts.
    compared: HashMap<u64, u64>,
}

impl AppliedEntries {
    /// Compares the log entries that a server has applied with those of the other servers.
    pub(crate) fn note<'a>(
        &mut self,
        cluster: &Cluster,
        server: u64,
        applied: u64,
        entry: impl Fn(u64) -> Option<&'a [u8]>,
    ) {
        // A log that ends before the applied index is about to be purged: the server has installed a raft snapshot, and
        // has not applied the uncommitted entries that the log may still have.
        if entry(applied).is_none() {
            return;
        }
        let compared = self.compared.entry(server).or_insert(0);
        if *compared > applied {
            // The server restarted with fewer applied entries, so all of them are compared again.
            *compared = 0;
        }
        for index in *compared..=applied {
            let Some(bytes) = entry(index) else { continue };
            let known = self.entries.entry(index).or_insert_with(|| bytes.to_vec());
            if *known != bytes {
                let what = format!("server {server} has another entry at the committed index {index}");
                cluster.violated("committed", what);
            }
        }
        *compared = applied + 1;
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// All committed log entries in order, up to the first missing one.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (u64, &[u8])> {
        let whole = self.entries.iter().zip(0..).take_while(|((index, _), expected)| *index == expected);
        whole.map(|((index, bytes), _)| (*index, bytes.as_slice()))
    }
}
