//! Collects the audit record of a request while its handler runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};

use http::StatusCode;
use parking_lot::Mutex;
use smallvec::SmallVec;
use uuid::Uuid;
use weft_host::Host;
use weft_host::access::{Bearer, BearerName, TokenLabel};
use weft_host::audit::{Audit, AuditResult, Change, Record};
use weft_model::secret::Secret;
use weft_model::{Command, TxnOp};

use crate::answer::ApiResult;

/// The audit record of a running request; without an audit log it does nothing. A write continues after its client has
/// left, so the last clone writes the record unless [`Trail::finish`] has.
#[derive(Clone, Default)]
pub(crate) struct Trail(Option<Arc<Shared>>);

/// What every write notes is outside the lock.
struct Shared {
    host: Arc<Host>,
    /// For a request that ends before its token is resolved. A UUID needs no allocation.
    token: SmallVec<u8, 36>,
    /// Whether the record still needs the owner of the token. That of a login names the new token instead.
    lacks_owner: AtomicBool,
    /// The Raft index of the last write that has taken effect, or 0.
    index: AtomicU64,
    has_failed_condition: AtomicBool,
    /// The HTTP status, or 0.
    status: AtomicU16,
    /// `None` once it is written.
    record: Mutex<Option<Record>>,
}

impl Trail {
    pub(crate) fn new(host: Arc<Host>, token: &Secret, record: Record) -> Self {
        Self(Some(Arc::new(Shared {
            token: SmallVec::from(token.reveal().as_bytes()),
            lacks_owner: AtomicBool::new(record.kind != Audit::Login && host.access.enabled()),
            host,
            index: AtomicU64::new(0),
            has_failed_condition: AtomicBool::new(false),
            status: AtomicU16::new(0),
            record: Mutex::new(Some(record)),
        })))
    }

    fn edit(&self, edit: impl FnOnce(&mut Record, &Host)) {
        if let Some(shared) = &self.0
            && let Some(record) = &mut *shared.record.lock()
        {
            edit(record, &shared.host);
        }
    }

    /// Notes the owner of the request's token, which the request itself may delete.
    pub(crate) fn identified(&self, bearer: &Bearer) {
        if let Some(shared) = &self.0
            && shared.lacks_owner.load(Ordering::Relaxed)
        {
            self.edit(|record, _| {
                shared.lacks_owner.store(false, Ordering::Relaxed);
                record.actor.token = Some(bearer.name);
                record.actor.label = Some(Arc::clone(&bearer.label));
            });
        }
    }

    /// Notes whom an auth method has verified, and the token once it exists.
    pub(crate) fn logged_in(&self, person: &str, accessor: Option<Uuid>) {
        self.edit(|record, _| {
            record.actor.token = accessor.map(BearerName::Token);
            record.actor.label = Some(Arc::new(TokenLabel { person: person.to_owned(), ..TokenLabel::default() }));
        });
    }

    /// Notes why credentials do not suffice. It counts only if the request then fails.
    pub(crate) fn denied(&self, reason: &str) {
        self.edit(|record, _| reason.clone_into(&mut record.reason));
    }

    /// Notes an object that neither the path nor a command names.
    pub(crate) fn names(&self, change: Change) {
        self.edit(|record, _| record.add([change]));
    }

    /// Notes that the response has the secret of an object.
    pub(crate) fn reveals(&self, kind: &'static str, name: &str) {
        self.edit(|record, _| {
            if record.kind == Audit::Read {
                record.kind = Audit::Secret;
            }
            // A blocking query is evaluated several times.
            let change = Change::new("reveal", kind, name);
            if !record.changes.contains(&change) {
                record.add([change]);
            }
        });
    }

    /// Notes that a request to an endpoint for writes only reads.
    pub(crate) fn only_reads(&self) {
        self.edit(|record, _| record.kind = Audit::Read);
    }

    /// Notes the objects of a command. Whatever its route says, a request that proposes one is recorded.
    pub(crate) fn proposing(&self, command: &Command) {
        self.edit(|record, host| {
            if record.kind == Audit::Read || has_config_entries(command) {
                record.kind = Audit::Write;
            }
            record.add_command(command, &host.store);
        });
    }

    pub(crate) fn applied(&self, index: u64, took_effect: bool) {
        let Some(shared) = &self.0 else { return };
        if took_effect {
            shared.index.store(index, Ordering::Relaxed);
        } else {
            shared.has_failed_condition.store(true, Ordering::Relaxed);
        }
    }

    /// Notes the status of a handler, in case its client has not waited for it.
    pub(crate) fn handled(&self, result: &ApiResult) {
        let Some(shared) = &self.0 else { return };
        let status = result.as_ref().map_or_else(|error| error.status, |answer| answer.status);
        // The primary datacenter has yet to answer such a request.
        if status != StatusCode::MISDIRECTED_REQUEST {
            shared.status.store(status.as_u16(), Ordering::Relaxed);
        }
    }

    /// Writes the record; a second call does nothing. The text of an error may quote a secret, so only its `code` is
    /// recorded.
    pub(crate) fn finish(&self, status: StatusCode, code: &str) {
        let Some(shared) = &self.0 else { return };
        let mut pending = shared.record.lock();
        let Some(record) = &mut *pending else { return };

        shared.status.store(status.as_u16(), Ordering::Relaxed);
        shared.write(record, code);
        *pending = None;
    }
}

impl Shared {
    fn write(&self, record: &mut Record, code: &str) {
        record.status = Some(self.status.load(Ordering::Relaxed)).filter(|status| *status != 0);
        record.index = Some(self.index.load(Ordering::Relaxed)).filter(|index| *index != 0);
        record.result = result(record, self.has_failed_condition.load(Ordering::Relaxed));
        if record.kind == Audit::Read && !matches!(record.result, AuditResult::Denied | AuditResult::Limited) {
            return;
        }

        if record.result != AuditResult::Denied || record.reason.is_empty() {
            code.clone_into(&mut record.reason);
        }

        let access = &*self.host.access;
        if self.lacks_owner.load(Ordering::Relaxed) {
            let token = Secret::from(&*String::from_utf8_lossy(&self.token));
            record.actor.identify(access, &token, &self.host.store.current());
        }
        if let Some(log) = access.audit_log() {
            log.record(record);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(mut record) = self.record.get_mut().take() {
            self.write(&mut record, "");
        }
    }
}

fn result(record: &Record, has_failed_condition: bool) -> AuditResult {
    match record.status {
        None => AuditResult::Unknown,
        Some(..400) if has_failed_condition && record.index.is_none() => AuditResult::Unchanged,
        Some(..400) => AuditResult::Ok,
        Some(403) => AuditResult::Denied,
        Some(429) => AuditResult::Limited,
        // Consul's status of a refused transaction is 409, and of a refused login 500.
        Some(_) if !record.reason.is_empty() => AuditResult::Denied,
        Some(_) => AuditResult::Failed,
    }
}

fn has_config_entries(command: &Command) -> bool {
    matches!(command, Command::Txn(ops) if ops.iter().any(TxnOp::is_config))
}
