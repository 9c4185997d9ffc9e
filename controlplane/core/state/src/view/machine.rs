//! Queries about the machines that have joined with a token, and about unused join tokens.

use imbl::OrdMap;
use uuid::Uuid;
use weft_model::acl::{AclTable, Machine, MachineGrant, MachineRequest, SecretHash};
use weft_model::{NodeName, Timestamp, Topic};

use super::StateView;
use crate::MachineJoinError;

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
        if let Some(service) = request.services.iter().find(|service| !grant.allows(service)) {
            return Err(MachineJoinError::ServiceNotGranted(service.clone()));
        }
        Ok(Some(grant.clone()))
    }
}
