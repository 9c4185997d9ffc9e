//! Stores and uses up the join tokens of machines, and keeps the ACL tokens of the machines that have joined.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_model::acl::{AclTable, Identities, Machine, MachineOp, MachineRequest, SecretHash, Token};
use weft_model::{Datacenter, NodeName};

use super::Changed;
use crate::apply::Txn;
use crate::{State, StateView};

impl Txn {
    pub(super) fn machine(&mut self, op: &MachineOp) -> Changed {
        match op {
            MachineOp::Invite { node, grant } => {
                let valid = self.state.acl.machine_grants.iter().filter(|(_, grant)| grant.expires > self.at);
                self.state.acl.machine_grants = valid.map(|(node, grant)| (node.clone(), grant.clone())).collect();
                self.state.acl.machine_grants.insert(node.clone(), grant.clone());
            }
            MachineOp::Join { secret, request, accessor, datacenter } => {
                self.machine_join(*secret, request, *accessor, datacenter)?;
            }
            MachineOp::IssueTokens { node, root, tokens } => self.machine_issue(node, root, tokens)?,
            MachineOp::Remove(node) => {
                self.state.acl.machine_grants.remove(node);
                self.remove_machine(node);
            }
        }
        self.touch_acl(AclTable::Tokens);
        Ok(())
    }

    /// Uses up a join token and admits its machine, which replaces any earlier machine of that node name. Creates the
    /// ACL token of its agent, with the ID `accessor`. A retry of a successful join changes nothing.
    fn machine_join(
        &mut self,
        secret: SecretHash,
        request: &MachineRequest,
        accessor: Uuid,
        datacenter: &Datacenter,
    ) -> Changed {
        let node = &request.node;
        let view = StateView::new(&self.state);
        let Some(grant) = view.check_machine_join(&secret, request, self.at)? else { return Ok(()) };

        // A machine that joins again keeps the service tokens that it presents, if the new grant covers them.
        let mut kept_tokens = BTreeMap::new();
        for (service, token_secret) in &request.service_tokens {
            if grant.services.contains_key(service)
                && let Some(token_accessor) = view.service_token(node, service, token_secret)
            {
                kept_tokens.insert(service.clone(), (token_accessor, *token_secret));
            }
        }

        let machine = Machine {
            root: request.root.clone(),
            join_token: secret,
            joined: self.at,
            services: grant.services,
            agent_token: accessor,
            service_tokens: BTreeMap::new(),
        };
        let earlier = self.state.acl.machines.get(node).cloned();

        // The grant is the stored join token. Removing the earlier machine also deletes its ACL tokens, so
        // `machine_issue` creates the kept ones again.
        self.state.acl.machine_grants.remove(node);
        self.remove_machine(node);

        let identities = machine.agent_identities(node, datacenter);
        self.machine_token(accessor, request.agent_token, format!("Agent of the machine {node}"), identities)?;
        self.state.acl.machines.insert(node.clone(), machine);
        self.machine_issue(node, &request.root, &kept_tokens)?;

        if let Some(earlier) = earlier {
            self.revoke_replaced(node, &earlier);
        }
        Ok(())
    }

    /// Creates or replaces the ACL tokens of a machine's services.
    fn machine_issue(&mut self, node: &NodeName, root: &str, tokens: &BTreeMap<String, (Uuid, SecretHash)>) -> Changed {
        let machine = self.state.acl.machines.get(node).filter(|machine| machine.root == root);
        let mut machine = machine.cloned().ok_or_else(|| format!("the machine {node} was removed"))?;

        for (service, &(accessor, secret)) in tokens {
            if !machine.services.contains_key(service) {
                return Err(format!("the join token of the machine {node} did not name the service {service}"));
            }
            if let Some(former) = machine.service_tokens.insert(service.clone(), accessor) {
                self.remove_token_of(node, former);
            }
            let description = format!("Service {service} on the machine {node}");
            self.machine_token(accessor, secret, description, machine.service_identities(service))?;
        }

        self.state.acl.machines.insert(node.clone(), machine);
        Ok(())
    }

    fn machine_token(
        &mut self,
        accessor: Uuid,
        secret: SecretHash,
        description: String,
        identities: Identities,
    ) -> Changed {
        let token =
            Token { accessor, secret, description, identities, local: true, created: self.at, ..Token::default() };
        self.check_unused(&token)?;
        self.put_token(token);
        Ok(())
    }

    /// Removes the machine whose agent has this token. Otherwise the agent would get new tokens for its services.
    pub(super) fn remove_machine_of(&mut self, accessor: Uuid) {
        let machine = self.state.acl.machines.iter().find(|(_, machine)| machine.agent_token == accessor);
        if let Some(node) = machine.map(|(node, _)| node.clone()) {
            self.remove_machine(&node);
        }
    }

    /// Gives a restored state the machines that the cluster had before: the snapshot may have revoked keys, and lack new ones.
    pub(in crate::apply) fn keep_machines(&mut self, former: &State) {
        for (node, _) in self.state.acl.machines.clone() {
            self.remove_machine(&node);
            // Writes and rotations would wait for the proxies of a machine that has been removed.
            if former.level >= weft_model::feature::CAREFUL_RESTORES && !former.nodes.contains_key(&node) {
                self.remove_node(&node);
            }
        }

        self.state.acl.machines = former.acl.machines.clone();
        let accessors = former
            .acl
            .machines
            .values()
            .flat_map(|machine| machine.service_tokens.values().chain([&machine.agent_token]));
        for token in accessors.filter_map(|accessor| former.acl.tokens.get(accessor)) {
            self.put_token(Token::clone(&token.value));
        }
    }

    fn remove_machine(&mut self, node: &NodeName) {
        let Some(machine) = self.state.acl.machines.remove(node) else { return };
        for accessor in machine.service_tokens.into_values().chain([machine.agent_token]) {
            self.remove_token_of(node, accessor);
        }
    }

    /// Removes a machine's token. Its leaf certificates pass to the machine, whose removal revokes them.
    fn remove_token_of(&mut self, node: &NodeName, accessor: Uuid) {
        if let Some(holding) = self.state.holdings.get_mut(&accessor) {
            holding.machine = Some(node.clone());
        }
        self.remove_token(accessor);
    }
}
