//! The service accounts that the meshed workloads have in weft, including those that separate the workloads of a shared one.

use std::collections::BTreeMap;

use serde_json::json;

use super::ObjectName;
use super::injection::patch_command;
use super::workload::Workload;
use crate::kubernetes::Key;

/// A workload that must move to a new service account in its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountPatch {
    pub workload: ObjectName,
    pub account: String,
}

pub(super) struct Accounts<'a>(pub(super) BTreeMap<Key, Members<'a>>);

/// The workloads that have an account before the patches or after them.
pub(super) struct Members<'a> {
    /// At least one. Their own `account` is the identity that Istio's policies name.
    pub(super) workloads: Vec<&'a Workload>,
    /// The patches that move workloads to other accounts.
    pub(super) patches: Vec<AccountPatch>,
}

impl AccountPatch {
    /// The `kubectl` command; `None` for a Pod or a Job, which must be created again.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        patch_command(&self.workload, &json!({"spec": {"serviceAccountName": self.account}}))
    }
}

impl<'a> Members<'a> {
    pub(super) fn original(&self) -> &'a Key {
        &self.workloads[0].account
    }

    /// The workloads that have the account after the patches.
    pub(super) fn remaining(&self) -> Vec<&'a Workload> {
        let is_moved =
            |workload: &Workload| self.patches.iter().any(|patch| workload.owner.as_ref() == Some(&patch.workload));
        self.workloads.iter().copied().filter(|workload| !is_moved(workload)).collect()
    }
}

impl<'a> Accounts<'a> {
    /// The workloads of each account after the patches.
    pub(super) fn patched(&self) -> BTreeMap<&Key, Vec<&'a Workload>> {
        let all = self.0.iter().map(|(key, members)| (key, members.remaining()));
        all.filter(|(_, workloads)| !workloads.is_empty()).collect()
    }

    pub(super) fn patches(&self) -> Vec<AccountPatch> {
        self.0.values().flat_map(|members| members.patches.clone()).collect()
    }
}
