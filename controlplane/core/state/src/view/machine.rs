//! Queries about the machines that have joined with a token, and about unused join tokens.

use imbl::OrdMap;
use uuid::Uuid;
use weft_model::acl::{AclTable, Machine, MachineGrant, MachineRequest, SecretHash};
use weft_model::{NodeName, Timestamp, Topic};

use super::StateView;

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

    /// What the join token with this secret grants; `None` if the same agent has used it, and has missed the answer.
    ///
    /// # Errors
    /// The token is unknown, used, expired, or for other services. The text says what to do.
    pub fn check_machine_join(
        &self,
        secret: &SecretHash,
        request: &MachineRequest,
        now: Timestamp,
    ) -> Result<Option<MachineGrant>, String> {
        let node = &request.node;
        let user = self.machines().get(node).filter(|machine| machine.join_token == *secret);
        // ACL rules heed the case of a node's name, and the table does not.
        let grant = self.machine_grants().get_key_value(node);
        let grant = grant.filter(|(name, grant)| name.as_str() == node.as_str() && grant.secret == *secret);
        let fault = match (user, grant) {
            (Some(user), _) if user.root == request.root => return Ok(None),
            (Some(_), _) => "was used already".to_owned(),
            (None, None) => "is unknown, was replaced or has expired".to_owned(),
            (None, Some((_, grant))) if grant.expires <= now => "has expired".to_owned(),
            (None, Some((_, grant))) => match request.services.iter().find(|service| !grant.allows(service)) {
                Some(other) => format!("does not name the service {other:?}, which this agent's files define"),
                None => return Ok(Some(grant.clone())),
            },
        };
        Err(format!("the join token {fault}: create a new one with `weft machine token`"))
    }
}
