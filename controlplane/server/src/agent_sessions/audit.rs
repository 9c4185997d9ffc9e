//! The audit records of the server port: the catalog writes of client agents, and joins of machines and clusters.

use std::net::IpAddr;

use http::StatusCode;
use weft_host::access::AccessControl as _;
use weft_host::audit::{Actor, Audit, AuditResult, Record, changes};
use weft_host::forwarded::Origin;
use weft_model::secret::Secret;
use weft_model::{Command, NodeName};

use super::handler::{AgentError, AgentHandler};

/// A record that is written when it is dropped, because a write may be applied after its sender has disconnected.
pub(super) struct PendingRecord<'a> {
    handler: &'a AgentHandler,
    pub(super) record: Record,
}

impl AgentHandler {
    /// Begins the record of a command that the agent of `node` has sent.
    pub(super) fn audit_write(
        &self,
        node: &NodeName,
        command: &Command,
        token: &Secret,
        remote: IpAddr,
    ) -> PendingRecord<'_> {
        let is_heartbeat = matches!(command, Command::UpdateCheck { .. } | Command::CoordinatesUpdate(_));
        let kind = if is_heartbeat { Audit::Heartbeat } else { Audit::Data };
        let mut pending = self.audit(kind, "sync", "catalog", remote);

        if self.acl.audit_log().is_some() {
            let state = self.store.current();
            pending.record.actor.origin = Some(Origin::agent(node));
            pending.record.actor.identify(&self.acl, token, &state);
            pending.record.add(changes(command, &self.store));
        }
        pending
    }

    pub(super) fn audit(
        &self,
        kind: Audit,
        verb: &'static str,
        route: &'static str,
        remote: IpAddr,
    ) -> PendingRecord<'_> {
        let actor = Actor { address: Some(remote.to_canonical()), ..Actor::default() };
        let result = AuditResult::Unknown;
        let record = Record { kind, result, actor, verb, route, object: route.to_owned(), ..Record::default() };
        PendingRecord { handler: self, record }
    }
}

impl PendingRecord<'_> {
    /// Writes the record with the result of a message.
    pub(super) fn finish<T>(mut self, result: &Result<T, AgentError>) {
        self.record.result = match result {
            Ok(_) => AuditResult::Ok,
            Err(AgentError(StatusCode::FORBIDDEN, reason)) => {
                self.record.reason.clone_from(reason);
                AuditResult::Denied
            }
            Err(AgentError(StatusCode::TOO_MANY_REQUESTS, _)) => AuditResult::Limited,
            Err(_) => AuditResult::Failed,
        };
    }
}

impl Drop for PendingRecord<'_> {
    fn drop(&mut self) {
        if let Some(log) = self.handler.acl.audit_log() {
            log.record(&self.record);
        }
    }
}
