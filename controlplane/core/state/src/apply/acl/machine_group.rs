//! Stores the tokens of groups, admits their machines, and removes the ephemeral ones.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_model::NodeName;
use weft_model::acl::{AclTable, GROUP_TOKENS_MAX, GroupJoin, GroupMember, GroupToken, Machine};
use weft_model::names::SERVERS;
use weft_model::revocation::{Closes, Deletion};

use super::Changed;
use crate::apply::Txn;
use crate::{StateView, secret_hash};

/// The number of removed machines that a token remembers.
const REMOVED_MAX: usize = 256;

impl Txn {
    pub(super) fn invite_group(&mut self, id: Uuid, token: &GroupToken) -> Changed {
        if let Some(jwt) = token.jwt()
            && !self.state.acl.methods.contains_key(&jwt.auth_method)
        {
            return Err(format!("AuthMethod: there is no auth method {:?}", jwt.auth_method));
        }

        let now = self.at;
        if self.state.acl.group_tokens.len() >= GROUP_TOKENS_MAX {
            self.remove_group_tokens(|stored| stored.has_expired(now));
        }
        if self.state.acl.group_tokens.len() >= GROUP_TOKENS_MAX {
            return Err(format!("there are {GROUP_TOKENS_MAX} group tokens already: see `weft machine tokens`"));
        }

        self.state.acl.group_tokens.insert(id, token.clone());
        Ok(())
    }

    pub(in crate::apply) fn remove_group_tokens(&mut self, matches: impl Fn(&GroupToken) -> bool) {
        for (id, token) in &self.state.acl.group_tokens.clone() {
            if matches(token) {
                self.state.acl.group_tokens.remove(id);
                self.touch_acl(AclTable::Tokens);
            }
        }
    }

    pub(in crate::apply) fn suspend_group_tokens(&mut self) {
        for (id, token) in self.state.acl.group_tokens.clone() {
            self.state.acl.group_tokens.insert(id, GroupToken { is_suspended: true, ..token });
        }
    }

    pub(super) fn join_group(&mut self, join: &GroupJoin) -> Changed {
        let request = &join.request;
        let view = StateView::new(&self.state);
        if view.has_joined(request) {
            return Ok(());
        }
        let token = view.check_group_join(join, self.at)?;

        // The proxies of a machine that returns still run with these secrets. The new accessor IDs leave their former
        // certificates revoked.
        let mut kept_tokens = BTreeMap::new();
        for ((service, secret), accessor) in request.service_tokens.iter().zip(&join.service_accessors) {
            if token.services.contains_key(service) {
                kept_tokens.insert(service.clone(), (*accessor, *secret));
            }
        }

        let member = GroupMember {
            group: token.group.clone(),
            token: join.token,
            remove_after: token.remove_after,
            instance: join.instance,
        };
        let machine = Machine {
            root: request.root.clone(),
            joined: self.at,
            services: token.services.clone(),
            agent_token: join.accessor,
            member: Some(member),
            ..Machine::default()
        };
        self.add_machine(machine, request, &join.datacenter)?;
        self.machine_issue(&request.node, &request.root, &kept_tokens)
    }

    /// Keeps the agent of a machine from undoing its removal by joining again.
    pub(super) fn bar_from_group(&mut self, node: &NodeName) {
        let Some(machine) = self.state.acl.machines.get(node) else { return };
        let Some(group) = machine.group() else { return };
        let root = secret_hash(&machine.root.as_str().into());

        for (id, token) in self.state.acl.group_tokens.clone().iter().filter(|(_, token)| token.group == group) {
            let mut token = token.clone();
            token.removed.push_front(root);
            token.removed.truncate(REMOVED_MAX);
            self.state.acl.group_tokens.insert(*id, token);
        }
    }

    pub(super) fn retire_machine(&mut self, node: &NodeName, agent_token: Uuid) {
        let Some(machine) = self.state.acl.machines.get(node) else { return };
        if machine.agent_token != agent_token || machine.remove_after().is_none() {
            return;
        }

        let before = self.state.clone();
        self.remove_machine(node);
        // A group shrinks every day, which must not close the connections of other callers.
        self.revoke_deleted(&before, &Deletion::Machine(node.clone()), Closes::Nothing, None);

        let is_server = before.services_on(node).any(|service| service.value.name.as_str() == SERVERS);
        if !is_server {
            self.remove_node(node);
        }
    }
}
