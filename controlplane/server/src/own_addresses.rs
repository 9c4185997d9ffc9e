//! Keeps the addresses of this agent's node equal to those of its machine.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::sleep_until;
use weft_membership::node;
use weft_model::Command;
use weft_model::catalog::{AddressScope, Node, ReportedAddress};
use weft_model::command::Target;
use weft_model::health::{Check, CheckStatus};
use weft_model::registration::Registration;
use weft_settings::interfaces;
use weft_state::StateView;

use crate::common::Common;

const INTERVAL: Duration = Duration::from_secs(1);

/// The ID of the check that exists, and is critical, while the machine lacks the address of its node.
pub(crate) const LOST_ADDRESS: &str = "_lost_address";

/// Follows the addresses of the machine. Runs forever.
pub(crate) async fn follow(common: Common) {
    let was_local = common.config.node.is_address_detected;
    let mut follower = Follower { common, was_local };
    let mut has_failed = false;

    loop {
        let outcome = follower.update().await;
        if let Err(error) = &outcome
            && !has_failed
        {
            tracing::warn!("cannot update the addresses of this node, retrying: {error:#}");
        }
        has_failed = outcome.is_err();
        sleep_until(weft_tasks::next_tick(INTERVAL)).await;
    }
}

struct Follower {
    common: Common,
    /// Whether the machine has had the advertised address. Behind NAT it never has, and so cannot lose it.
    was_local: bool,
}

impl Follower {
    async fn update(&mut self) -> anyhow::Result<()> {
        let mut node = Node::clone(&self.common.node.get());
        // A server that has not joined yet, or has left, must not be registered by this task.
        let stored = StateView::untracked(&self.common.store.current()).node(&node.name);
        let Some(stored) = stored.map(|stored| stored.value) else { return Ok(()) };

        let first = self.common.config.node.address;
        let is_transparent = self.common.transparent_sidecars.is_on();
        let mut machine = BTreeSet::new();
        if is_transparent || !first.is_loopback() {
            machine = weft_tasks::spawn_blocking(interfaces::addresses).await?.context("listing the interfaces")?;
        }
        self.was_local |= !first.is_loopback() && has(&machine, first);

        let current: IpAddr = node.address.parse()?;
        let address = self.choose(current, &machine);
        let is_lost = self.was_local && !has(&machine, address);
        if address != current {
            tracing::info!(former = %current, now = %address, "the address of this machine has changed");
            move_to(&mut node, address);
        }

        if !is_transparent {
            machine.clear();
        }
        node.report_addresses(&machine);
        let has_moved = self.may_move() && stored.address != node.address;
        let has_other_reports = !stored.reported_addresses().eq(node.reported_addresses());
        if has_moved || has_other_reports {
            self.common.node.set_addresses(&self.common.store, node.clone()).await?;
        }
        self.report_loss(node, is_lost).await
    }

    /// The address of a server is also in the Raft configuration, and changes only with a restart.
    fn may_move(&self) -> bool {
        self.common.config.node.is_address_detected && !self.common.config.server
    }

    /// The address to advertise: the one from the agent's start whenever the machine has it.
    fn choose(&self, current: IpAddr, machine: &BTreeSet<ReportedAddress>) -> IpAddr {
        if !self.may_move() {
            return current;
        }
        let first = self.common.config.node.address;
        if has(machine, first) {
            return first;
        }

        // Between two leases, the only address may be that of a bridge, which nobody else can reach.
        let detected = interfaces::detect(self.common.config.bind);
        let is_reachable =
            |address: &IpAddr| machine.contains(&ReportedAddress { address: *address, scope: AddressScope::Network });
        detected.filter(is_reachable).unwrap_or(current)
    }

    async fn report_loss(&self, node: Node, is_lost: bool) -> anyhow::Result<()> {
        let store = &self.common.store;
        let is_reported = StateView::untracked(&store.current()).check(&node.name, &LOST_ADDRESS.into()).is_some();
        if is_lost == is_reported {
            return Ok(());
        }

        let command = if is_lost {
            let check = lost_address(&node);
            tracing::warn!("{}", check.output);
            let checks = vec![check];
            Command::Register(Box::new(Registration {
                node,
                skip_node_update: true,
                checks,
                ..Registration::default()
            }))
        } else {
            Command::Deregister { node: node.name, target: Target::Check(LOST_ADDRESS.into()) }
        };
        store.propose(command).await?;
        Ok(())
    }
}

fn has(machine: &BTreeSet<ReportedAddress>, address: IpAddr) -> bool {
    machine.iter().any(|found| found.address == address)
}

/// Replaces the address of a node, also in the tagged addresses that have it.
fn move_to(node: &mut Node, address: IpAddr) {
    let former = std::mem::replace(&mut node.address, address.to_string());
    for tagged in node.tagged_addresses.values_mut().filter(|tagged| **tagged == former) {
        *tagged = address.to_string();
    }
}

fn lost_address(node: &Node) -> Check {
    let address = &node.address;
    Check {
        id: LOST_ADDRESS.into(),
        name: "Advertised address".to_owned(),
        status: CheckStatus::Critical,
        output: format!(
            "This machine no longer has the address {address}: restore it, or restart the agent with a new one"
        ),
        ..node::alive(node)
    }
}
