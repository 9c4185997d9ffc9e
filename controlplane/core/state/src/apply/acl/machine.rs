//! Stores and uses up the join tokens of machines, and keeps the ACL tokens of the machines that have joined.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_model::acl::{
    AclTable, Grantee, GroupToken, Identities, Machine, MachineOp, MachineRequest, MachineServices, SecretHash,
    ServiceIdentity, Token, combine_services,
};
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
                self.bar_from_group(node);
                self.remove_machine(node);
            }
            MachineOp::InviteGroup { id, token } => self.invite_group(*id, token)?,
            MachineOp::RevokeGroupToken(id) => {
                self.state.acl.group_tokens.remove(id);
            }
            MachineOp::ResumeGroupToken(id) => {
                let token = self.state.acl.group_tokens.get_mut(id).ok_or("the group's token was revoked")?;
                token.is_suspended = false;
            }
            MachineOp::JoinGroup(join) => self.join_group(join)?,
            MachineOp::Grant { to, services } => self.grant_services(to, services)?,
            MachineOp::Retire { node, agent_token } => self.retire_machine(node, *agent_token),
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
            member: None,
        };
        let earlier = self.state.acl.machines.get(node).cloned();

        // The grant is the stored join token. Removing the earlier machine also deletes its ACL tokens, so
        // `machine_issue` creates the kept ones again.
        self.state.acl.machine_grants.remove(node);
        self.remove_machine(node);

        self.add_machine(machine, request, datacenter)?;
        self.machine_issue(node, &request.root, &kept_tokens)?;

        if let Some(earlier) = earlier {
            self.revoke_replaced(node, &earlier);
        }
        Ok(())
    }

    /// Stores a machine with the ACL token of its agent.
    pub(super) fn add_machine(
        &mut self,
        machine: Machine,
        request: &MachineRequest,
        datacenter: &Datacenter,
    ) -> Changed {
        let node = &request.node;
        let identities = machine.agent_identities(node, datacenter);
        self.machine_token(
            machine.agent_token,
            request.agent_token,
            format!("Agent of the machine {node}"),
            identities,
        )?;
        self.state.acl.machines.insert(node.clone(), machine);
        Ok(())
    }

    /// Adds services to machines, whose agents then fetch a token for each.
    fn grant_services(&mut self, grantee: &Grantee, services: &MachineServices) -> Changed {
        let before = self.state.clone();
        for (node, machine) in StateView::new(&before).machines_of(grantee) {
            let machine = Machine { services: combine_services(&machine.services, services)?, ..machine.clone() };

            self.add_service_identities(machine.agent_token, machine.all_service_identities());
            for (service, accessor) in &machine.service_tokens {
                self.add_service_identities(*accessor, machine.service_identities(service).services);
            }
            self.state.acl.machines.insert(node.clone(), machine);
        }

        let Grantee::Group(group) = grantee else { return Ok(()) };
        for (id, token) in before.acl.group_tokens.iter().filter(|(_, token)| token.group == *group) {
            let services = combine_services(&token.services, services)?;
            self.state.acl.group_tokens.insert(*id, GroupToken { services, ..token.clone() });
        }
        Ok(())
    }

    /// Keeps what an operator has added to the token.
    fn add_service_identities(&mut self, accessor: Uuid, mut identities: Vec<ServiceIdentity>) {
        let Some(stored) = self.state.acl.tokens.get(&accessor) else { return };
        let mut token = Token::clone(&stored.value);
        identities.retain(|identity| !token.identities.services.contains(identity));
        token.identities.services.extend(identities);
        self.put_token(token);
    }

    /// Creates or replaces the ACL tokens of a machine's services.
    pub(super) fn machine_issue(
        &mut self,
        node: &NodeName,
        root: &str,
        tokens: &BTreeMap<String, (Uuid, SecretHash)>,
    ) -> Changed {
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
            self.bar_from_group(&node);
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
        self.state.acl.group_tokens = former.acl.group_tokens.clone();
        let accessors = former
            .acl
            .machines
            .values()
            .flat_map(|machine| machine.service_tokens.values().chain([&machine.agent_token]));
        for token in accessors.filter_map(|accessor| former.acl.tokens.get(accessor)) {
            self.put_token(Token::clone(&token.value));
        }
    }

    pub(super) fn remove_machine(&mut self, node: &NodeName) {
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
