//! What this datacenter knows of the others, and what it tells them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use weft_membership::agent_tls::DatacenterTls;
use weft_membership::formation::Formation;
use weft_model::catalog::{EXPOSES_SERVERS_META, Node, ServiceKind};
use weft_model::datacenter::{Federation, FederationOp, OtherDatacenter, OtherDatacenters, WanServer};
use weft_model::feature::DATACENTERS;
use weft_model::health::CheckStatus;
use weft_model::{Author, Datacenter, NodeName, Topic};
use weft_raft::{Member, Raft};
use weft_settings::FederationConfig;
use weft_state::{Instance, OwnData, State, StateView, Store};

use super::introduction::{self, Introduction};

const NOT_READY: &str = "this server's cluster cannot store other datacenters yet: it is being formed or upgraded";

/// The registry of datacenters in the replicated state. Cheap to clone.
#[derive(Clone)]
pub struct Registry {
    pub store: Arc<Store>,
    pub raft: Arc<Raft>,
    pub formation: Formation,
    pub node: Arc<Node>,
    pub tls: DatacenterTls,
    pub config: Arc<FederationConfig>,
    /// Whether access control is on.
    pub has_acls: bool,
}

impl Registry {
    pub(super) fn name(&self) -> &Datacenter {
        &self.node.datacenter
    }

    pub(super) fn others(&self) -> Arc<OtherDatacenters> {
        StateView::new(&self.store.current()).datacenters()
    }

    /// Whether another datacenter belongs to the federation of this one, and so knows its global tokens.
    pub(super) fn is_member(&self, name: &Datacenter) -> bool {
        self.store.current().place().is_some() && self.others().get(name).is_some_and(OtherDatacenter::is_member)
    }

    /// The primary that the configuration names, if that is another datacenter.
    pub(super) fn configured_primary(&self) -> Option<&Datacenter> {
        self.config.primary.as_ref().filter(|primary| *primary != self.name())
    }

    /// How this datacenter introduces itself to others.
    ///
    /// # Errors
    /// This server does not belong to a cluster of the feature level that can store other datacenters.
    pub(super) fn own(&self) -> Result<Introduction, String> {
        let state = self.store.current();
        let cluster = self.formation.status().cluster.ok_or(NOT_READY)?;
        if state.level() < DATACENTERS {
            return Err(NOT_READY.to_owned());
        }

        let view = StateView::new(&state);
        let place = state.place();
        if self.config.awaits_restore && place.is_none() && view.ca().is_none() {
            return Err(format!("datacenter {} is empty, and waits for `weft snapshot restore`", self.name()));
        }
        let primary = match (place, self.configured_primary()) {
            (Some(place), _) => place.primary.clone(),
            (None, _) if state.detachment().is_some() => Datacenter::default(),
            // The first leader is about to make this datacenter a secondary.
            (None, Some(_)) if view.ca().is_none() => return Err(NOT_READY.to_owned()),
            (None, Some(_)) => Datacenter::default(),
            (None, None) => self.config.primary.clone().unwrap_or_default(),
        };

        let members = self.raft.cluster_state().members;
        let gateways = if self.config.uses_gateways {
            view.instances_of(ServiceKind::MeshGateway).iter().filter_map(gateway_address).collect()
        } else {
            BTreeSet::new()
        };
        let datacenter = OtherDatacenter {
            name: self.name().clone(),
            cluster,
            servers: members.iter().filter_map(|member| self.wan_server(&view, member)).collect(),
            gateways,
            roots: self.tls.roots(),
            primary,
            index: self.description_index(state.index()),
            rebuilt: state.rebuilt_at(),
        };

        let trust_domain = view.ca().map(|ca| ca.value.trust_domain.clone()).unwrap_or_default();
        Ok(Introduction {
            lacks_gateways: self.config.uses_gateways && datacenter.gateways.is_empty(),
            datacenter,
            has_copy: view.primary_roots().is_some_and(|roots| roots.trust_domain == trust_domain),
            trust_domain,
            epoch: place.map_or(0, |place| place.epoch),
            primary_index: state.primary_index(),
            at: weft_host::now(),
            revived: state.revived().len(),
            is_parting: state.is_parting(),
        })
    }

    /// The number by which other datacenters tell the newer of two descriptions. A recovery can move the log index
    /// backwards, so the leader of a recovered cluster uses the time in microseconds, which exceeds any index.
    fn description_index(&self, log_index: u64) -> u64 {
        let was_recovered = !self.formation.status().incarnation.is_empty();
        if was_recovered && self.raft.leads() && self.raft.contact().known_leader {
            return u64::try_from(weft_host::now().0 / 1000).unwrap_or(log_index);
        }
        log_index
    }

    /// The WAN addresses of all servers. They change with the catalog's list of servers.
    pub(crate) fn wan_addresses(&self, view: &StateView<'_>) -> BTreeSet<String> {
        view.note(Topic::Service("consul".into()));
        let members = self.raft.cluster_state().members;
        members.iter().filter_map(|member| Some(self.wan_server(view, member)?.address)).collect()
    }

    /// A server with its WAN address. `None` until the catalog has that: other addresses never leave the datacenter.
    fn wan_server(&self, view: &StateView<'_>, member: &Member) -> Option<WanServer> {
        let name = NodeName::from(&member.server.name);
        let node = if name == self.node.name { Arc::clone(&self.node) } else { view.node(&name)?.value };
        let port = member.server.address.rsplit_once(':')?.1.parse().ok()?;
        let address = host_and_port(node.wan_address(), port);
        Some(WanServer { name, id: member.server.server_id.clone(), address })
    }

    /// Stores what another datacenter says about itself and about the federation. With `adds`, an unknown datacenter is
    /// added.
    ///
    /// # Errors
    /// The two datacenters do not fit together, or no leader has answered. The text says what to do.
    pub(super) async fn record(&self, other: &Introduction, adds: bool) -> Result<(), String> {
        let state = self.store.current();
        let mut described = state.as_registered(&other.datacenter.at_level(state.level()));
        let others = StateView::new(&state).datacenters();
        let former = others.get(&described.name);

        // Two datacenters whose gateways fail together could otherwise never reach each other again.
        if other.lacks_gateways
            && let Some(former) = former
        {
            described.gateways.clone_from(&former.gateways);
        }
        let described = &described;

        // A primary accepts a new secondary if it has no ACLs, is the configured primary, or has issued its join token.
        let is_open = !self.has_acls && (self.config.primary.is_none() || state.place().is_some());
        let may_lead = is_open
            || self.config.primary.as_ref() == Some(self.name())
            || state.token_used_by(described).is_some()
            || state.has_released(&described.name);
        let next = introduction::judge(&self.own()?, state.place(), former, other, may_lead)?;

        // Datacenters that separate forget each other one after the other, and must not meet again in between.
        let has_parted = (state.is_parting() || other.is_parting) && state.has_forgotten(&described.cluster);
        let is_news = former.map_or(adds && !has_parted, |former| described.replaces(former));
        if is_news {
            let op = if adds { FederationOp::Add } else { FederationOp::Update };
            self.propose(op(described.clone())).await?;
            tracing::info!(datacenter = %described.name, "stored the servers of another datacenter");
        }

        let Some(federation) = next else { return Ok(()) };
        let stored = self.set_place(&state, federation.clone()).await;
        // Several servers may store the same place at the same time.
        if stored.is_err() && self.store.current().place() == Some(&federation) {
            return Ok(());
        }
        stored
    }

    /// Replaces the place that this datacenter has in `state`.
    pub(super) async fn set_place(&self, state: &State, federation: Federation) -> Result<(), String> {
        let primary = federation.primary.clone();
        let epoch = federation.epoch;
        self.propose(FederationOp::Set { federation, expected: state.place().cloned() }).await?;
        tracing::info!(%primary, epoch, "stored the primary datacenter of the federation");
        Ok(())
    }

    pub(super) async fn propose(&self, op: FederationOp) -> Result<(), String> {
        let author = Author { accessor: String::new(), name: "federation of datacenters".to_owned() };
        self.store.propose_as(author, String::new(), op.into()).await.map(drop).map_err(|error| error.to_string())
    }
}

/// Whether a datacenter can become a secondary: it has no primary, has no secondaries, and was never promoted.
pub(super) fn is_independent(state: &State) -> bool {
    let others = StateView::new(state).datacenters();
    let is_unused = |place: &Federation| {
        !place.is_secondary() && place.epoch == 0 && others.values().all(|other| other.primary != place.own)
    };
    state.place().is_none_or(is_unused)
}

/// Whether a datacenter is a secondary that has not copied anything from its first primary yet.
pub(super) fn is_unjoined(state: &State) -> bool {
    state.place().is_some_and(|place| place.is_secondary() && place.epoch == 0)
        && StateView::new(state).primary_roots().is_none()
}

/// The write that gives a datacenter the primary of its configuration; `None` if none is needed, or if the datacenter would
/// lose data. Once a secondary has copied its primary, only a promotion changes the primary. A datacenter that has left
/// a federation joins another one only by a command.
pub fn follow_configuration(state: &State, own: &Datacenter, configured: Option<&Datacenter>) -> Option<FederationOp> {
    if state.detachment().is_some() {
        return None;
    }

    let view = StateView::new(state);
    let primary = configured.unwrap_or(own);
    let is_new = view.ca().is_none() && view.primary_roots().is_none();
    // A secondary that has never copied anything can go back, for example after a wrong name.
    let is_unjoined = is_unjoined(state);
    let loses_nothing = || view.own_data() == OwnData::default();
    let is_free =
        is_new || (is_unjoined && primary == own) || ((is_unjoined || is_independent(state)) && loses_nothing());
    let differs = state.place().map_or(own, |place| &place.primary) != primary;
    let federation = Federation { own: own.clone(), primary: primary.clone(), ..Federation::default() };
    (is_free && differs).then(|| FederationOp::Set { federation, expected: state.place().cloned() })
}

/// The WAN address of a mesh gateway that passes connections on to the servers, unless it is critical.
fn gateway_address(gateway: &Instance) -> Option<String> {
    let service = &gateway.service.value;
    let is_healthy = gateway.checks.iter().all(|check| check.value.status != CheckStatus::Critical);
    let (host, port) = service.wan_address(&gateway.node.value);
    (is_healthy && service.meta.get(EXPOSES_SERVERS_META).is_some_and(|value| value == "1"))
        .then(|| host_and_port(host, port))
}

pub(crate) fn host_and_port(host: &str, port: u16) -> String {
    host.parse::<IpAddr>().map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string())
}
