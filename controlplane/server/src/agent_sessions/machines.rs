//! Answers the messages of machines: uses up their join tokens, and issues the tokens of their services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use http::StatusCode;
use uuid::Uuid;
use weft_agent_link::message::{HeldTokens, JoinRequest, Renewal};
use weft_host::audit::{Audit, Change, Record, changes};
use weft_membership::agent_tls::MachineIdentity;
use weft_model::acl::{AclTable, MachineOp};
use weft_model::secret::Secret;
use weft_model::{ApplyError, Command, Topic};
use weft_state::{ProposeError, StateView, secret_hash};

use super::handler::{AgentError, AgentHandler, unavailable};

/// The size limit of a machine's CA as text, in bytes.
const ROOT_MAX: usize = 1024;

impl AgentHandler {
    /// Lets a machine join, which the audit log records as a login.
    pub(super) async fn join(&self, join: JoinRequest, remote: IpAddr) -> Result<(), AgentError> {
        let mut pending = self.audit(Audit::Login, "join", "machine", remote);
        let group = join.group.as_ref().map(|ticket| format!("group-token {}", ticket.id)).unwrap_or_default();
        pending.record.add([Change::new("join", "machine", join.request.node.as_str()).with(&group)]);

        let joined = self.admit(join, remote, &mut pending.record).await;
        pending.finish(&joined);
        joined
    }

    /// Uses up a join token. A request without a valid one writes nothing.
    async fn admit(
        &self,
        JoinRequest { secret, request, group }: JoinRequest,
        remote: IpAddr,
        record: &mut Record,
    ) -> Result<(), AgentError> {
        if request.root.len() > ROOT_MAX {
            return Err(format!("root: expected at most {ROOT_MAX} bytes").into());
        }
        self.raft.read_index().await.map_err(|error| unavailable(error.to_string()))?;
        if let Some(ticket) = group {
            return self.join_group(ticket.id, secret, request, remote, record).await;
        }

        let secret = secret_hash(&secret);
        let grant = StateView::new(&self.store.current()).check_machine_join(&secret, &request, weft_host::now());
        if grant.map_err(|error| forbidden(error.to_string()))?.is_some() {
            let node = request.node.clone();
            let datacenter = self.datacenter.clone();
            self.propose(MachineOp::Join { secret, request, accessor: Uuid::new_v4(), datacenter }, record).await?;
            tracing::info!(target: "weft::audit", %node, %remote, "a machine has joined with a token");
        }
        Ok(())
    }

    /// Tells a machine the CAs of the servers, and issues the tokens of services that it lacks or that were deleted.
    pub(super) async fn renew(
        &self,
        caller: Option<&MachineIdentity>,
        held: &HeldTokens,
        remote: IpAddr,
    ) -> Result<Renewal, AgentError> {
        let caller = caller.ok_or_else(|| forbidden("this agent has not joined with a token".to_owned()))?;
        let mut valid = self.valid_tokens(caller, held)?;
        if valid.values().any(|is_valid| !is_valid) {
            // A token that this server has not applied yet must not be replaced.
            self.raft.read_index().await.map_err(|error| unavailable(error.to_string()))?;
            valid = self.valid_tokens(caller, held)?;
        }

        // The machine gets each new secret, and the state only its hash. `None` means that the machine keeps its token.
        let mut services = BTreeMap::new();
        let mut tokens = BTreeMap::new();
        for (name, is_valid) in valid {
            if is_valid {
                services.insert(name, None);
                continue;
            }
            let secret = Secret::from(Uuid::new_v4().to_string().as_str());
            tokens.insert(name.clone(), (Uuid::new_v4(), secret_hash(&secret)));
            services.insert(name, Some(secret));
        }

        if !tokens.is_empty() {
            let MachineIdentity { node, root } = caller.clone();
            let mut pending = self.audit(Audit::Login, "renew", "machine", remote);
            let issued = self.propose(MachineOp::IssueTokens { node, root, tokens }, &mut pending.record).await;
            pending.finish(&issued);
            issued?;
        }
        Ok(Renewal { roots: self.tls.roots(), services, join_addresses: self.join_addresses.iter().cloned().collect() })
    }

    /// For each service of a machine, whether the machine holds its valid token.
    fn valid_tokens(&self, caller: &MachineIdentity, held: &HeldTokens) -> Result<BTreeMap<String, bool>, AgentError> {
        let state = self.store.current();
        let view = StateView::new(&state);
        let node = &caller.node;
        let machine = if caller.is_current(&state) { view.machines().get(node) } else { None };
        let machine = machine.ok_or_else(|| forbidden(format!("the machine {node} was removed")))?;
        let is_valid = |name: &str| held.get(name).and_then(|secret| view.service_token(node, name, secret)).is_some();
        Ok(machine.services.keys().map(|name| (name.clone(), is_valid(name))).collect())
    }

    /// Waits until a machine is removed or replaced; forever for other agents.
    pub(super) async fn revoked(&self, machine: Option<&MachineIdentity>) {
        let Some(machine) = machine else { return std::future::pending().await };
        let mut changes = self.store.subscribe(BTreeSet::from([Topic::Acl(AclTable::Tokens)]));
        while machine.is_current(&self.store.current()) {
            changes.changed().await;
        }
    }

    pub(super) async fn propose(&self, op: MachineOp, record: &mut Record) -> Result<(), AgentError> {
        let command = Command::from(op);
        record.add(changes(&command, &self.store));
        self.check_quota(&command).await?;
        match self.store.propose(command).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Refused(ApplyError::Refused(why))) => Err(forbidden(why)),
            Err(error) => Err(unavailable(error.to_string())),
        }
    }
}

pub(super) fn forbidden(why: String) -> AgentError {
    AgentError(StatusCode::FORBIDDEN, why)
}
