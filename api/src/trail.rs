//! Collects the audit record of a request while its handler runs.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use uuid::Uuid;
use weft_host::Host;
use weft_host::access::{Bearer, BearerName, TokenLabel};
use weft_host::audit::{Audit, AuditResult, Change, Record, changes};
use weft_model::secret::Secret;
use weft_model::{Command, TxnOp};

use crate::answer::ApiResult;

/// The audit record of a running request; without an audit log it does nothing. A write continues after its client has
/// left, so the last clone writes the record unless [`Trail::finish`] has.
#[derive(Clone, Default)]
pub(crate) struct Trail(Option<Arc<Shared>>);

struct Shared {
    host: Arc<Host>,
    token: Secret,
    /// `None` once it is written.
    record: Mutex<Option<Record>>,
}

impl Trail {
    pub(crate) fn new(host: Arc<Host>, token: Secret, record: Record) -> Self {
        let record = Mutex::new(Some(Record { result: AuditResult::Unknown, ..record }));
        Self(Some(Arc::new(Shared { host, token, record })))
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
        self.edit(|record, host| {
            if record.actor.token.is_none() && record.kind != Audit::Login && host.access.enabled() {
                record.actor.set_bearer(bearer);
            }
        });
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
            record.add(changes(command, &host.store.current()));
        });
    }

    pub(crate) fn applied(&self, index: u64, took_effect: bool) {
        self.edit(|record, _| {
            if took_effect {
                record.index = Some(index);
            } else {
                record.result = AuditResult::Unchanged;
            }
        });
    }

    /// Notes the status of a handler, for the case that its client does not wait for it.
    pub(crate) fn watch(self, task: BoxFuture<'static, ApiResult>) -> BoxFuture<'static, ApiResult> {
        if self.0.is_none() {
            return task;
        }
        Box::pin(async move {
            let result = task.await;
            let status = result.as_ref().map_or_else(|error| error.status, |answer| answer.status);
            // The primary datacenter has yet to answer such a request.
            if status != StatusCode::MISDIRECTED_REQUEST {
                self.edit(|record, _| record.status = Some(status.as_u16()));
            }
            result
        })
    }

    /// Writes the record. The text of an error may quote a secret, so only its `code` is recorded.
    pub(crate) fn finish(&self, status: StatusCode, code: &str) {
        self.edit(|record, _| record.status = Some(status.as_u16()));
        if let Some(shared) = &self.0 {
            shared.write(code);
        }
    }
}

impl Shared {
    fn write(&self, code: &str) {
        let Some(mut record) = self.record.lock().take() else { return };
        record.result = result(&record);
        if record.kind == Audit::Read && !matches!(record.result, AuditResult::Denied | AuditResult::Limited) {
            return;
        }

        if record.result != AuditResult::Denied || record.reason.is_empty() {
            code.clone_into(&mut record.reason);
        }
        let access = &*self.host.access;
        if record.actor.token.is_none() && record.kind != Audit::Login {
            record.actor.identify(access, &self.token, &self.host.store.current());
        }
        if let Some(log) = access.audit_log() {
            log.record(&record);
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.write("");
    }
}

fn result(record: &Record) -> AuditResult {
    match record.status {
        None => AuditResult::Unknown,
        Some(..400) if record.result == AuditResult::Unchanged && record.index.is_none() => AuditResult::Unchanged,
        Some(..400) => AuditResult::Ok,
        Some(403) => AuditResult::Denied,
        Some(429) => AuditResult::Limited,
        // Consul's status of a refused transaction is 409, and of a refused login 500.
        Some(_) if !record.reason.is_empty() => AuditResult::Denied,
        Some(_) => AuditResult::Failed,
    }
}

fn has_config_entries(command: &Command) -> bool {
    if let Command::Once { command, .. } = command {
        return has_config_entries(command);
    }
    matches!(command, Command::Txn(ops) if ops.iter().any(TxnOp::is_config))
}
