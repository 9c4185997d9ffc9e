//! The rollback of a revision: the operations of a new transaction that put the former values back.

use thiserror::Error;
use weft_model::config_entry::{Canary, ConfigEntry, InlineCertificate};
use weft_model::feature::CONDITIONS;
use weft_model::{ConfigOp, TxnOp};

use super::setting::is_same;
use super::{Difference, Revision, Setting, Subject};
use crate::state::State;

/// What a rollback does with a subject that a later revision has changed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaterChanges {
    Refuse,
    Overwrite,
}

/// Why a revision cannot be rolled back.
#[derive(Clone, Debug, Error, PartialEq)]
pub enum RollbackError {
    /// These subjects no longer have the values that the revision gave them. Each has the revision of its last change.
    #[error("later revisions have changed the same objects")]
    Changed(Vec<(Subject, Revision)>),
    #[error("the history keeps no private keys, and {0} has had another one: write the former entry again")]
    KeyIsGone(Subject),
    #[error("a rollback cannot change the settings of the CA: use `weft connect ca set-config`")]
    CaConfig,
    #[error("a rollback cannot bring back a root of the CA: use `weft connect ca rotate` or `install`")]
    CaRoot,
    #[error("the cluster had no default policy before: use `weft operator policy set-default`")]
    NoDefaultPolicy,
}

impl State {
    /// The changes that a revision has made; `None` if the history does not have the revision.
    #[must_use]
    pub fn changes_of(&self, index: u64) -> Option<Vec<Difference>> {
        let revision = self.revision(index)?;
        let after = self.as_of(index)?;
        let difference = |(subject, before): &(Subject, Option<Setting>)| Difference {
            subject: subject.clone(),
            before: before.clone(),
            after: after.setting(subject),
        };
        Some(revision.changed.iter().map(difference).collect())
    }

    /// The operations that undo the [changes of a revision](State::changes_of). Each fails if its subject changes
    /// before the commit. Subjects that have their former values already get none. From the feature level
    /// [`CONDITIONS`], a route that the revision has deleted also gets its former age.
    ///
    /// # Errors
    /// A former value cannot be written, or `later` refuses to overwrite a later change.
    pub fn rollback(&self, changes: &[Difference], later: LaterChanges) -> Result<Vec<TxnOp>, RollbackError> {
        let mut ops = Vec::new();
        let mut conflicts = Vec::new();
        for change in changes {
            let Difference { subject, before, after } = change;
            let current = self.setting(subject);
            let has_former_value = is_same(current.as_ref(), before.as_ref());
            // The age of an API gateway route is its create index. It matters because the older of two routes wins.
            let lost_age = if self.level >= CONDITIONS { self.lost_age(change) } else { None };
            if has_former_value && lost_age.is_none() {
                continue;
            }

            let was_changed_again = !has_former_value && !is_same(current.as_ref(), after.as_ref());
            if was_changed_again
                && later == LaterChanges::Refuse
                && let Some(revision) = self.revisions().find(|revision| revision.before(subject).is_some())
            {
                conflicts.push((subject.clone(), revision.clone()));
            }

            let modify_index = current.as_ref().map_or(0, Setting::modify_index);
            ops.push(TxnOp::Config(self.undo_op(change, modify_index, lost_age)?));
        }

        if conflicts.is_empty() { Ok(ops) } else { Err(RollbackError::Changed(conflicts)) }
    }

    /// The operation that writes a subject's former value, provided that the subject still has `modify_index`.
    fn undo_op(&self, change: &Difference, modify_index: u64, age: Option<u64>) -> Result<ConfigOp, RollbackError> {
        let subject = &change.subject;
        let cas = Some(modify_index);

        match (subject, &change.before) {
            (_, Some(Setting::Entry(entry))) => {
                let entry = self.with_key(&entry.value).ok_or_else(|| RollbackError::KeyIsGone(subject.clone()))?;
                match age {
                    Some(create_index) => Ok(ConfigOp::Restore { entry: Box::new(entry), cas, create_index }),
                    None => Ok(ConfigOp::Set { entry: Box::new(entry), cas }),
                }
            }
            (Subject::Entry(kind, name), None) => Ok(ConfigOp::Delete { kind: *kind, name: name.clone(), cas }),
            (_, Some(Setting::DefaultPolicy(policy))) => Ok(ConfigOp::DefaultPolicy { policy: *policy.value, cas }),
            (Subject::DefaultPolicy, None) => Err(RollbackError::NoDefaultPolicy),
            (_, Some(Setting::CaConfig(_))) | (Subject::CaConfig, None) => Err(RollbackError::CaConfig),
            (_, Some(Setting::CaRoot { .. })) | (Subject::CaRoot, None) => Err(RollbackError::CaRoot),
        }
    }

    /// The age that a route had before a change, if the rollback of the change has to restore it.
    #[must_use]
    pub fn lost_age(&self, change: &Difference) -> Option<u64> {
        let former = change.before.as_ref()?.age()?;
        let now = self.setting(&change.subject);
        now.is_none_or(|now| change.changes_age() && now.age() != Some(former)).then_some(former)
    }

    /// A former entry as it can be written. An inline certificate gets its private key from the current entry; `None`
    /// if that has another key.
    fn with_key(&self, former: &ConfigEntry) -> Option<ConfigEntry> {
        if let Some(mut canary) = former.document::<Canary>().cloned() {
            if let Some(progress) = &mut canary.progress {
                progress.pause_for_rollback();
            }
            return Some(canary.into());
        }

        let Some(certificate) = former.document::<InlineCertificate>() else { return Some(former.clone()) };
        let current: &InlineCertificate =
            self.config.get(&(former.kind(), former.name().to_owned()))?.value.document()?;
        let with_key = InlineCertificate { private_key: current.private_key.clone(), ..certificate.clone() };
        (self.key_digest(current) == self.key_digest(certificate)).then(|| with_key.into())
    }
}
