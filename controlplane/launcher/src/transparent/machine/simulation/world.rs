//! Root, the agent, an engine, the kernel, the disk and the proxies around a simulated machine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom as _;
use weft_model::registration::transparent::MachineFault;
use weft_nftables::Cgroup;
use weft_probe::listening_ports::Listener;

use super::kernel::{Netns, Ruleset, released_by};
use crate::transparent::State;
use crate::transparent::containers::engine::{Compose, Condition, Container, DOCKER};
use crate::transparent::containers::{Links, Listing, Listings, Named, Orders};
use crate::transparent::follow::Report;
use crate::transparent::machine::{
    AgentAnswers, Desired, Effect, Input, Machine, NamespaceId, Observed, Outcome, Place, Process, Sight, Start,
};
use crate::transparent::registered::{Registered, Sidecar};
use crate::transparent::rules::Processes;
use crate::transparent::settings::{Owner, Settings, Users};
use crate::transparent::slices::Cgroups;
use crate::transparent::workload::Phase;

pub(super) struct Service {
    pub(super) name: &'static str,
    port: u16,
    netns: Option<&'static str>,
}

const NAMED_NAMESPACE: &str = "/run/netns/cache";
/// A user, a slice and a namespace own these. Their applications always listen.
pub(super) const SERVICES: [Service; 3] = [
    Service { name: "db", port: 5432, netns: None },
    Service { name: "mail", port: 25, netns: None },
    Service { name: "cache", port: 6379, netns: Some(NAMED_NAMESPACE) },
];

/// The last one does not belong to the project.
pub(super) const CONTAINERS: [&str; 3] = ["api", "web", FOREIGN];
const FOREIGN: &str = "other";
const CONTAINER_PORT: u16 = 80;

/// The number of names in [`fallible`].
pub(super) const FALLIBLE_EFFECTS: usize = 12;

#[derive(Clone, Copy, Debug)]
pub(super) enum Incident {
    /// Starts a container, or restarts it.
    StartContainer(&'static str),
    StopContainer(&'static str),
    RemoveContainer(&'static str),
    RenameContainer(&'static str),
    /// Registers a sidecar under a new ID, as a program does that registers itself.
    Register(&'static str),
    Deregister(&'static str),
    NameOwner(&'static str, bool),
    NameProject(bool),
    ReplaceNamespace,
    FlushRules,
    ReloadFirewall,
    CrashProxy,
    CrashUnit,
    Reboot,
    AgentRuns(bool),
    EngineRuns(bool),
    /// From now on, each effect fails with this probability, and the unit sometimes crashes between two.
    Failures(f64),
    Wait(u64),
}

struct Proxy {
    namespace: NamespaceId,
    listens: bool,
}

pub(super) struct World {
    rng: SmallRng,
    now: Instant,
    /// Numbers namespaces, links, boots and IDs.
    serial: u32,
    failure_rate: f64,
    /// Whether the unit never crashes while its last attempt to save has failed. It could not know what to clean up.
    pub(super) spares_unsaved_state: bool,
    has_unsaved_state: bool,
    pub(super) failed_effects: BTreeSet<&'static str>,
    /// The effects that always fail.
    pub(super) broken_effects: BTreeSet<&'static str>,

    desired: Desired,
    agent_runs: bool,
    sidecars: BTreeMap<&'static str, Sidecar>,
    registered_containers: BTreeMap<String, Sidecar>,
    engine_runs: bool,
    /// With the link of each running one.
    containers: BTreeMap<&'static str, (Container, Option<u32>)>,

    boot: u32,
    namespaces: BTreeMap<Place, Netns>,
    gate: Option<Links>,
    owned_gate: Option<Links>,
    proxies: BTreeMap<String, Proxy>,
    saved_state: Option<Vec<u8>>,
    saved_rules: Option<Ruleset>,

    unit: Option<Unit>,
    /// The services and containers that a saved state has shown as protected, and that root has named ever since.
    protected: BTreeSet<&'static str>,
}

/// What ends with the unit's process.
struct Unit {
    machine: Machine,
    agent: AgentAnswers,
    listing: Result<Listing, String>,
    orders: Orders,
    report: Report,
    wanted_proxies: BTreeSet<String>,
}

impl World {
    pub(super) fn new(rng: SmallRng) -> Self {
        let users = Users { proxy: 900, proxy_group: 900, agent: 800, ids: [("db".to_owned(), 1001)].into() };
        let mut world = Self {
            rng,
            now: Instant::now(),
            serial: 0,
            failure_rate: 0.0,
            spares_unsaved_state: false,
            has_unsaved_state: false,
            failed_effects: BTreeSet::new(),
            broken_effects: BTreeSet::new(),
            desired: Desired { users, ..Desired::default() },
            agent_runs: true,
            sidecars: BTreeMap::new(),
            registered_containers: BTreeMap::new(),
            engine_runs: true,
            containers: BTreeMap::new(),
            boot: 0,
            namespaces: [(None, Netns::default())].into(),
            gate: None,
            owned_gate: None,
            proxies: BTreeMap::new(),
            saved_state: None,
            saved_rules: None,
            unit: None,
            protected: BTreeSet::new(),
        };
        world.create_namespace(NAMED_NAMESPACE.into());
        world
    }

    /// Names, registers and starts everything.
    pub(super) fn add_all(&mut self) {
        for name in CONTAINERS {
            if self.containers.get(name).is_none_or(|(_, link)| link.is_none()) {
                self.suffer(Incident::StartContainer(name));
            }
        }
        self.submit(&SERVICES.map(|service| service.name), true);
    }

    /// Makes these the only services with an owner and a sidecar.
    pub(super) fn submit(&mut self, services: &[&'static str], has_project: bool) {
        self.suffer(Incident::NameProject(has_project));
        for Service { name, .. } in SERVICES {
            self.suffer(Incident::NameOwner(name, services.contains(&name)));
            if !services.contains(&name) {
                self.suffer(Incident::Deregister(name));
            } else if !self.sidecars.contains_key(name) {
                self.suffer(Incident::Register(name));
            }
        }
    }

    pub(super) fn withhold(&mut self, services: &[&'static str]) {
        self.desired.withheld = services.iter().map(|name| self.sidecars[name].id.clone()).collect();
        self.protected.retain(|name| !services.contains(name));
    }

    pub(super) fn suffer(&mut self, incident: Incident) {
        println!("{incident:?}");
        match incident {
            Incident::StartContainer(name) => self.start_container(name),
            Incident::StopContainer(name) => self.stop_container(name),
            Incident::RemoveContainer(name) => {
                self.stop_container(name);
                self.containers.remove(name);
            }
            Incident::RenameContainer(name) => {
                let serial = self.next_serial();
                if let Some((container, _)) = self.containers.get_mut(name) {
                    container.name = format!("{name}-renamed-{serial}");
                }
            }
            Incident::Register(name) => self.register(name),
            Incident::Deregister(name) => drop(self.sidecars.remove(name)),
            Incident::NameOwner(name, true) => drop(self.desired.settings.service.insert(name.to_owned(), owner(name))),
            Incident::NameOwner(name, false) => {
                self.desired.settings.service.remove(name);
                self.protected.remove(name);
            }
            Incident::NameProject(true) => drop(self.desired.settings.compose.entry("shop".to_owned()).or_default()),
            Incident::NameProject(false) => {
                self.desired.settings.compose.clear();
                self.protected.retain(|name| !CONTAINERS.contains(name));
            }
            Incident::ReplaceNamespace => self.create_namespace(NAMED_NAMESPACE.into()),
            Incident::FlushRules => {
                let (place, netns) = self.namespaces.iter_mut().choose(&mut self.rng).unwrap();
                netns.flush();
                if place.is_none() {
                    self.gate = None;
                }
            }
            Incident::ReloadFirewall => self.namespaces.values_mut().for_each(|netns| netns.foreign_changes += 1),
            Incident::CrashProxy => {
                let id = self.proxies.keys().choose(&mut self.rng).cloned().unwrap_or_default();
                self.proxies.remove(&id);
            }
            Incident::CrashUnit if self.is_spared() => {}
            Incident::CrashUnit => {
                self.unit = None;
                self.owned_gate = None;
                self.namespaces.values_mut().for_each(|netns| netns.has_own_rules = false);
            }
            Incident::Reboot => self.reboot(),
            Incident::AgentRuns(runs) => self.agent_runs = runs,
            Incident::EngineRuns(runs) => self.engine_runs = runs,
            Incident::Failures(rate) => self.failure_rate = rate,
            Incident::Wait(seconds) => self.now += Duration::from_secs(seconds),
        }
    }

    const fn is_spared(&self) -> bool {
        self.spares_unsaved_state && self.has_unsaved_state
    }

    const fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    fn create_namespace(&mut self, path: PathBuf) {
        let id = NamespaceId(self.next_serial().into());
        self.namespaces.insert(Some(path), Netns { id, ..Netns::default() });
    }

    fn register(&mut self, name: &'static str) {
        let number = u16::try_from(self.next_serial()).unwrap();
        let sidecar = Sidecar {
            id: format!("{name}-{number}"),
            service: name.into(),
            outbound_port: Some(15001 + number),
            public_port: 21000 + number,
            ports: [(service(name).port, 21000 + number)].into(),
            is_on_loopback: true,
            application_address: Some([127, 0, 0, 1].into()),
            ..Sidecar::default()
        };
        self.sidecars.insert(name, sidecar);
    }

    /// An engine may give the new namespace the path of the previous one.
    fn start_container(&mut self, name: &'static str) {
        self.stop_container(name);
        let link = self.next_serial();
        let number = if self.rng.random_bool(0.3) { 0 } else { link };
        let netns = PathBuf::from(format!("/run/docker/netns/{name}-{number}"));
        self.create_namespace(netns.clone());

        let created = Container {
            engine: DOCKER.to_owned(),
            id: format!("id-{link}"),
            name: name.to_owned(),
            compose: (name != FOREIGN).then(|| Compose { project: "shop".to_owned(), service: name.to_owned() }),
            ..Container::default()
        };
        let (container, running) = self.containers.entry(name).or_insert((created, None));
        container.netns = Some(netns);
        container.condition = Condition::Healthy;
        *running = Some(link);
    }

    fn stop_container(&mut self, name: &str) {
        let Some((container, link)) = self.containers.get_mut(name) else { return };
        if let Some(path) = container.netns.take() {
            self.namespaces.remove(&Some(path));
        }
        container.condition = Condition::Stopped;
        *link = None;
    }

    fn reboot(&mut self) {
        self.suffer(Incident::CrashUnit);
        for name in CONTAINERS {
            self.stop_container(name);
        }
        self.boot = self.next_serial();
        self.namespaces.insert(None, Netns::default());
        self.create_namespace(NAMED_NAMESPACE.into());
        self.gate = None;
        self.proxies.clear();
    }

    /// Lets all parts work without failures until the machine has nothing left to do.
    pub(super) fn settle(&mut self) {
        for incident in [Incident::Failures(0.0), Incident::AgentRuns(true), Incident::EngineRuns(true)] {
            self.suffer(incident);
        }
        for seconds in [1, 1, 1, 1, 12, 1, 1, 1, 1, 12, 1, 1] {
            self.now += Duration::from_secs(seconds);
            self.round(1.0);
        }
        assert_eq!(self.round(1.0), 0, "the machine does not come to rest");
    }

    /// A round in which the agent, the engine and the proxies may lag behind.
    pub(super) fn tick(&mut self) {
        self.round(0.7);
    }

    /// Returns the number of effects. `promptness` is the probability with which each other part has caught up.
    fn round(&mut self, promptness: f64) -> usize {
        let mut unit = self.unit.take().unwrap_or_else(|| self.start_unit());
        self.catch_up(&mut unit, promptness);
        println!("a round");

        let mut count = 0;
        let mut input = Input::Observed(Box::new(self.observe(&unit)));
        loop {
            let effects = unit.machine.step(input, self.now);
            if effects.is_empty() {
                break;
            }

            let mut outcomes = Vec::new();
            for effect in effects {
                if self.rng.random_bool(self.failure_rate / 10.0) && !self.is_spared() {
                    self.suffer(Incident::CrashUnit);
                    return count;
                }

                let reachable = self.reachable();
                let outcome = self.perform(&mut unit, &effect);
                assert!(self.open().is_subset(&reachable), "an effect has opened {:?}", &self.open() - &reachable);
                outcomes.push((effect, outcome));
                count += 1;
            }
            assert!(count < 1000, "the round does not end");
            input = Input::Performed(outcomes);
        }

        self.supervise(&unit);
        self.assert_reported(&unit);
        self.unit = Some(unit);
        count
    }

    fn start_unit(&self) -> Unit {
        let saved = self.saved_state.as_ref().map(|file| State::from_file(file).unwrap());
        let start =
            Start { saved, boot: self.boot.to_string(), proxy_state_dir: "/proxies".into(), http_port: Some(8500) };
        Unit {
            machine: Machine::new(start, self.now),
            agent: AgentAnswers::default(),
            listing: Err("the engine has not answered yet".to_owned()),
            orders: Orders::default(),
            report: Report::default(),
            wanted_proxies: BTreeSet::new(),
        }
    }

    /// Does the work of the unit's background tasks, and lets proxies begin to listen.
    fn catch_up(&mut self, unit: &mut Unit, promptness: f64) {
        if self.agent_runs && self.rng.random_bool(promptness) {
            self.registered_containers.retain(|id, _| !unit.orders.obsolete.contains_key(id));
            for (id, wanted) in &unit.orders.wanted {
                let service = wanted.definition.name.clone();
                let sidecar = Sidecar { id: id.clone(), service, is_container: true, ..Sidecar::default() };
                self.registered_containers.insert(id.clone(), sidecar);
            }
            unit.agent.registrations =
                unit.orders.wanted.iter().map(|(id, wanted)| (id.clone(), Ok(wanted.addresses.clone()))).collect();

            let sidecars = self.sidecars.values().chain(self.registered_containers.values()).cloned().collect();
            unit.agent.registered = Some(Registered { sidecars, xds_ports: vec![8502], ..Registered::default() });
        }

        if !self.engine_runs {
            unit.listing = Err("the engine does not answer".to_owned());
        } else if self.rng.random_bool(promptness) {
            unit.listing = Ok(self.listing());
        }
        // A watcher starts anew with other settings.
        if self.desired.settings.compose.is_empty() {
            unit.listing = Err("the engine has not answered yet".to_owned());
        }

        for proxy in self.proxies.values_mut() {
            proxy.listens |= self.rng.random_bool(promptness);
        }
    }

    fn links(&self) -> Links {
        self.containers.values().filter_map(|(_, link)| *link).collect()
    }

    fn listing(&self) -> Listing {
        let mut listing = Listing { links: self.links(), ..Listing::default() };
        for (container, link) in self.containers.values().cloned() {
            if container.compose.is_some() {
                listing.named.push(Named { container, links: Ok(link.into_iter().collect()) });
            } else if link.is_some() {
                listing.others.push(container);
            }
        }
        listing
    }

    fn observe(&self, unit: &Unit) -> Observed {
        let engines = self.desired.settings.engines();
        let listings: Listings = engines.into_iter().map(|name| (name.to_owned(), unit.listing.clone())).collect();

        let mut namespaces = BTreeMap::new();
        for place in unit.machine.places(&self.desired, &listings) {
            let sight = self.namespaces.get(&place).map(|netns| self.sight(&place, netns, unit.machine.state()));
            namespaces.insert(place, sight.ok_or_else(|| "no such file".to_owned()));
        }

        let process = |proxy: &Proxy| Process { pid: 1, namespace: Some(proxy.namespace) };
        let slice = Processes::Cgroup { cgroup: Cgroup::new(1, "mail.slice".to_owned()).unwrap(), inode: 1 };
        Observed {
            desired: self.desired.clone(),
            agent: unit.agent.clone(),
            links: Ok(if listings.is_empty() { Links::new() } else { self.links() }),
            listings,
            has_owned_gate: self.owned_gate.is_some(),
            namespaces,
            cgroups: Cgroups { processes: [("mail.slice".to_owned(), vec![slice])].into(), ..Cgroups::default() },
            running: self.proxies.iter().map(|(id, proxy)| (id.clone(), process(proxy))).collect(),
            ..Observed::default()
        }
    }

    fn sight(&self, place: &Place, netns: &Netns, state: &State) -> Sight {
        let listener = |port, user| Listener { address: ([0, 0, 0, 0], port).into(), user, cgroup: Some(0) };
        let applications = self.applications().into_iter().filter(|(_, at, _)| at == place);
        let mut tcp = BTreeSet::from_iter(applications.map(|(.., port)| listener(port, 1001)));

        for sidecar in &state.registered.sidecars {
            if self.proxies.get(&sidecar.id).is_some_and(|proxy| proxy.listens && proxy.namespace == netns.id) {
                tcp.extend(sidecar.listeners().map(|port| listener(port, state.proxy_user(&sidecar.id))));
            }
        }
        Sight {
            id: netns.id,
            rules: netns.rules_seen(),
            foreign_changes: netns.foreign_changes,
            tcp: Some(tcp),
            ..Sight::default()
        }
    }

    fn perform(&mut self, unit: &mut Unit, effect: &Effect) -> Outcome {
        if let Some(name) = fallible(effect)
            && (self.broken_effects.contains(name) || self.rng.random_bool(self.failure_rate))
        {
            println!("  {name} fails");
            self.failed_effects.insert(name);
            self.has_unsaved_state |= matches!(effect, Effect::Save(_));
            if let Effect::WriteOwnedGate(_) = effect {
                self.owned_gate = None;
            }
            return Outcome::Failed("drawn".to_owned());
        }

        if let Effect::Save(state) = effect {
            self.saved_state = Some(state.to_file().unwrap());
            self.has_unsaved_state = false;
            self.note_protected(state);
        } else if let Effect::WriteRules(id, _, script) = effect {
            self.netns(*id).into_iter().for_each(|netns| netns.write(Ruleset::of(script)));
        } else if let Effect::SaveRules(script) = effect {
            self.saved_rules = Some(Ruleset::of(script));
        } else if let Effect::RestoreRules = effect {
            let Some(rules) = self.saved_rules.clone() else { return Outcome::Failed("no such file".to_owned()) };
            self.netns(NamespaceId::HOST).unwrap().write(rules);
        } else if let Effect::RemoveRules(id) = effect {
            self.netns(*id).into_iter().for_each(|netns| netns.rules = None);
        } else if let Effect::WriteGate(script) = effect {
            self.gate = script.as_ref().map(released_by);
        } else if let Effect::WriteOwnedGate(script) = effect {
            self.owned_gate = script.as_ref().map(released_by);
        } else if let Effect::Serve(..) = effect {
            return Outcome::Listening(5353);
        } else if let Effect::KillProxy(id) = effect {
            self.proxies.remove(id);
        } else if let Effect::RunProxies(ids) = effect {
            unit.wanted_proxies.clone_from(ids);
        } else if let Effect::Register(orders) = effect {
            unit.orders = orders.clone();
        } else if let Effect::Report(report) = effect {
            unit.report = report.clone();
        }
        Outcome::Done
    }

    fn netns(&mut self, id: NamespaceId) -> Option<&mut Netns> {
        self.namespaces.values_mut().find(|netns| netns.id == id)
    }

    /// Starts and stops proxies, as the supervisor does after a round.
    fn supervise(&mut self, unit: &Unit) {
        self.proxies.retain(|id, _| unit.wanted_proxies.contains(id));

        let state = unit.machine.state();
        for sidecar in state.registered.sidecars.iter().filter(|sidecar| unit.wanted_proxies.contains(&sidecar.id)) {
            let namespace = self.namespaces[&state.netns(sidecar).map(ToOwned::to_owned)].id;
            self.proxies.entry(sidecar.id.clone()).or_insert(Proxy { namespace, listens: false });
        }
    }

    fn note_protected(&mut self, state: &State) {
        let Settings { service, compose, .. } = &self.desired.settings;
        let named = SERVICES.iter().map(|it| it.name).filter(|name| service.contains_key(*name));
        let named = named.chain(CONTAINERS.into_iter().filter(|name| *name != FOREIGN && !compose.is_empty()));

        for name in named {
            let is_protected = |sidecar: &Sidecar| {
                sidecar.service.as_str() == name && state.workloads.phase(&sidecar.id) == Some(Phase::Protected)
            };
            if state.registered.sidecars.iter().any(is_protected) && self.desired.withheld.is_empty() {
                self.protected.insert(name);
            }
        }
    }

    /// The name, the namespace and the port of each application that runs.
    fn applications(&self) -> Vec<(&'static str, Place, u16)> {
        let mut all = Vec::from_iter(SERVICES.iter().map(|it| (it.name, it.netns.map(PathBuf::from), it.port)));
        for (name, (container, _)) in self.containers.iter().filter(|(_, (_, link))| link.is_some()) {
            all.push((name, container.netns.clone(), CONTAINER_PORT));
        }
        all
    }

    /// The applications that a stranger reaches.
    fn reachable(&self) -> BTreeSet<&'static str> {
        let passes_gates = |name: &str| {
            let Some((_, Some(link))) = self.containers.get(name) else { return true };
            self.gate.iter().chain(&self.owned_gate).all(|released| released.contains(link))
        };
        let applications = self.applications().into_iter();
        let reached =
            applications.filter(|(name, place, port)| passes_gates(name) && self.namespaces[place].lets_in(*port));
        reached.map(|(name, ..)| name).collect()
    }

    fn open(&self) -> BTreeSet<&'static str> {
        &self.reachable() & &self.protected
    }

    fn assert_reported(&self, unit: &Unit) {
        let Report { faults, gaps, .. } = &unit.report;
        for name in self.open() {
            let mut sidecars = unit.machine.state().registered.sidecars.iter();
            let has_fault = sidecars.any(|sidecar| {
                sidecar.service.as_str() == name
                    && faults.get(&sidecar.id).is_some_and(|it| *it != MachineFault::Restored)
            });
            assert!(has_fault || !gaps.is_empty(), "{name} is open, and the machine reports only {faults:?}");
        }
    }

    pub(super) fn reported_gaps(&self) -> &[String] {
        &self.unit.as_ref().unwrap().report.gaps
    }

    pub(super) fn assert_all_protected(&self) {
        assert_eq!(self.reachable(), [FOREIGN].into());

        let unit = self.unit.as_ref().unwrap();
        assert_eq!(unit.report.gaps, [""; 0]);
        assert!(unit.report.faults.values().all(|fault| *fault == MachineFault::Restored), "{:?}", unit.report.faults);

        let state = unit.machine.state();
        assert_eq!(state.registered.sidecars.len(), SERVICES.len() + CONTAINERS.len() - 1);
        assert_eq!(self.registered_containers.len(), CONTAINERS.len() - 1);
        for sidecar in &state.registered.sidecars {
            assert_eq!(state.workloads.phase(&sidecar.id), Some(Phase::Protected), "{}", sidecar.id);
            let namespace = self.namespaces[&state.netns(sidecar).map(ToOwned::to_owned)].id;
            assert_eq!(self.proxies[&sidecar.id].namespace, namespace, "{}", sidecar.id);
        }
        assert!(self.gate.iter().chain(&self.owned_gate).eq([&self.links(); 2]));
    }

    /// All that a machine keeps outside of its own process, a line each.
    pub(super) fn traces(&self) -> BTreeSet<String> {
        let mut traces = BTreeSet::from([format!("gates {:?} {:?}", self.gate, self.owned_gate)]);
        for (place, netns) in &self.namespaces {
            let script = netns.rules.as_ref().map(|rules| rules.script.to_string()).unwrap_or_default();
            traces.extend(script.lines().map(|line| format!("in {place:?}: {line}")));
        }
        traces.extend(self.proxies.keys().map(|id| format!("proxy {id}")));
        traces.extend(self.registered_containers.keys().map(|id| format!("registration {id}")));

        let saved = State::from_file(self.saved_state.as_ref().unwrap()).unwrap();
        traces.extend(saved.workloads.0.iter().map(|(id, lifecycle)| format!("workload {id} {lifecycle:?}")));
        traces.extend(saved.vacated.iter().map(|path| format!("vacated {path:?}")));
        traces
    }
}

fn service(name: &str) -> &'static Service {
    SERVICES.iter().find(|service| service.name == name).unwrap()
}

fn owner(name: &str) -> Owner {
    match name {
        "db" => Owner { users: vec![name.to_owned()], ..Owner::default() },
        "mail" => Owner { slice: Some("mail.slice".to_owned()), ..Owner::default() },
        _ => Owner { netns: service(name).netns.map(PathBuf::from), ..Owner::default() },
    }
}

/// The name of an effect that can fail.
const fn fallible(effect: &Effect) -> Option<&'static str> {
    Some(match effect {
        Effect::Save(_) => "Save",
        Effect::WriteRules(..) => "WriteRules",
        Effect::SaveRules(_) => "SaveRules",
        Effect::SaveListeners(_) => "SaveListeners",
        Effect::RestoreRules => "RestoreRules",
        Effect::RemoveRules(_) => "RemoveRules",
        Effect::WriteUnavailable(..) => "WriteUnavailable",
        Effect::Serve(..) => "Serve",
        Effect::RestartConnections(_) => "RestartConnections",
        Effect::WriteGate(_) => "WriteGate",
        Effect::WriteOwnedGate(Some(_)) => "WriteOwnedGate",
        Effect::CreateProxyDir(_) => "CreateProxyDir",
        Effect::WriteOwnedGate(None)
        | Effect::DeleteProxyFiles { .. }
        | Effect::KillProxy(_)
        | Effect::RunProxies(_)
        | Effect::Register(_)
        | Effect::CorrectClosedPorts(_)
        | Effect::AskAboutUdp(_)
        | Effect::WatchConnections(_)
        | Effect::Report(_)
        | Effect::Probe(_)
        | Effect::ServeOwners(_)
        | Effect::ConfigureNames { .. }
        | Effect::Warn(_)
        | Effect::Ready { .. } => return None,
    })
}
