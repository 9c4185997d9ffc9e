//! Queries about the machines that have joined with a token, and about unused join tokens.

use std::collections::BTreeMap;

use imbl::OrdMap;
use uuid::Uuid;
use weft_model::acl::{
    AclTable, Grantee, GroupJoin, GroupToken, Machine, MachineGrant, MachineRequest, SecretHash, is_name_in_group,
};
use weft_model::{NodeName, Timestamp, Topic};

use super::StateView;
use crate::{MachineJoinError, secret_hash};

impl<'a> StateView<'a> {
    /// The machines that have joined.
    #[must_use]
    pub fn machines(&self) -> &'a OrdMap<NodeName, Machine> {
        self.note(Topic::Acl(AclTable::Tokens));
        &self.state.acl.machines
    }

    /// The unused join tokens of machines. Some may have expired.
    #[must_use]
    pub fn machine_grants(&self) -> &'a OrdMap<NodeName, MachineGrant> {
        self.note(Topic::Acl(AclTable::Tokens));
        &self.state.acl.machine_grants
    }

    /// The accessor ID of a service's token on a machine, if that token exists and has this secret.
    #[must_use]
    pub fn service_token(&self, node: &NodeName, service: &str, secret: &SecretHash) -> Option<Uuid> {
        let accessor = *self.machines().get(node)?.service_tokens.get(service)?;
        (self.token(accessor)?.value.secret == *secret).then_some(accessor)
    }

    /// What the join token with this secret grants. `None` for a retry: the machine has already joined with this token
    /// and the same `root`, which is the CA with which its agent signs certificates.
    ///
    /// # Errors
    /// The token is unknown, used, expired, or for other services. The text says what to do.
    pub fn check_machine_join(
        &self,
        secret: &SecretHash,
        request: &MachineRequest,
        now: Timestamp,
    ) -> Result<Option<MachineGrant>, MachineJoinError> {
        let node = &request.node;
        if let Some(machine) = self.machines().get(node)
            && machine.join_token == *secret
        {
            let is_retry = machine.root == request.root;
            return if is_retry { Ok(None) } else { Err(MachineJoinError::Used) };
        }

        // The table ignores the case of node names, but ACL rules do not, so compare the exact spelling.
        let (granted_node, grant) = self.machine_grants().get_key_value(node).ok_or(MachineJoinError::Unknown)?;
        if granted_node.as_str() != node.as_str() || grant.secret != *secret {
            return Err(MachineJoinError::Unknown);
        }

        if grant.expires <= now {
            return Err(MachineJoinError::Expired);
        }
        if let Some(service) = request.service_outside(&grant.services) {
            return Err(MachineJoinError::ServiceNotGranted(service.clone()));
        }
        Ok(Some(grant.clone()))
    }

    /// The tokens of groups, by their IDs. Some may have expired.
    #[must_use]
    pub fn group_tokens(&self) -> &'a OrdMap<Uuid, GroupToken> {
        self.note(Topic::Acl(AclTable::Tokens));
        &self.state.acl.group_tokens
    }

    /// The number of machines in each group that has any.
    #[must_use]
    pub fn group_sizes(&self) -> BTreeMap<&'a str, usize> {
        let mut sizes = BTreeMap::new();
        for group in self.machines().values().filter_map(Machine::group) {
            *sizes.entry(group).or_default() += 1;
        }
        sizes
    }

    /// The joined machines that a grant concerns.
    #[must_use]
    pub fn machines_of(&self, grantee: &Grantee) -> Vec<(&'a NodeName, &'a Machine)> {
        match grantee {
            Grantee::Machine(node) => Vec::from_iter(self.machines().get_key_value(node)),
            Grantee::Group(group) => {
                self.machines().iter().filter(|(_, machine)| machine.group() == Some(group.as_str())).collect()
            }
        }
    }

    /// Whether the machine of this request has joined already, so that the request is a retry.
    #[must_use]
    pub fn has_joined(&self, request: &MachineRequest) -> bool {
        self.machines().get(&request.node).is_some_and(|machine| machine.root == request.root)
    }

    /// The token of a group, if it admits this further machine. The caller verifies the secret or the JWT.
    ///
    /// # Errors
    /// The text says what to do.
    pub fn check_group_join(&self, join: &GroupJoin, now: Timestamp) -> Result<&'a GroupToken, MachineJoinError> {
        let token = self.group_tokens().get(&join.token).ok_or(MachineJoinError::UnknownGroupToken)?;
        let node = &join.request.node;
        if token.has_expired(now) {
            return Err(MachineJoinError::Expired);
        }
        if !is_name_in_group(node.as_str(), &token.group) {
            return Err(MachineJoinError::NameOutsideGroup(token.group.clone()));
        }
        if token.removed.contains(&secret_hash(&join.request.root.as_str().into())) {
            return Err(MachineJoinError::Removed);
        }
        if let Some(service) = join.request.service_outside(&token.services) {
            return Err(MachineJoinError::ServiceNotGranted(service.clone()));
        }

        if token.is_suspended {
            return Err(MachineJoinError::Suspended(join.token));
        }

        // A failed node may only be cut off, so its name is not free either.
        let is_invited = self.machine_grants().get(node).is_some_and(|grant| grant.expires > now);
        if is_invited || self.node(node).is_some() || self.machines().contains_key(node) {
            return Err(MachineJoinError::NameInUse(node.clone()));
        }

        let members = self.machines_of(&Grantee::Group(token.group.clone()));
        for &(name, machine) in &members {
            if join.instance.is_some() && machine.member.as_ref().and_then(|member| member.instance) == join.instance {
                return Err(MachineJoinError::InstanceInUse(name.clone()));
            }
        }
        if members.len() >= token.machines_max {
            return Err(MachineJoinError::GroupFull { group: token.group.clone(), limit: token.machines_max });
        }
        Ok(token)
    }
}
