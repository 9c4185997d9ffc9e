//! Reads what is known about the callers of some services.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weft_client::Client;
use weft_client::failure::{Context, Failure};
use weft_endpoints::wire::remembered::RememberedAnswer;
use weft_endpoints::{defaults, edges, machine, parameter};
use weft_model::ServiceName;
use weft_model::intention::DefaultPolicy;
use weft_policy::observed::proxies::ProxyRow;
use weft_policy::suggest::Need;
use weft_policy::verify::listeners::{ListenerGroup, ListenerKind, Protection};

use super::entries::Entries;
use crate::remembered;

/// The time after a service's first report in which its regular callers are recorded.
const FIRST_REPORTS: Duration = Duration::from_secs(15);

/// The services and namespace wildcards to protect.
#[derive(Clone, Default)]
pub(super) struct Scope(pub(super) BTreeSet<ServiceName>);

/// The calls from one service of this mesh to another.
#[derive(Default)]
pub(crate) struct Call {
    pub(crate) from: ServiceName,
    pub(crate) to: ServiceName,
    pub(super) need: Option<Need>,
    pub(super) allowed: Option<bool>,
    /// The rule that allows them.
    #[cfg_attr(not(feature = "k8s"), expect(dead_code, reason = "only `weft k8s` reads the rule"))]
    pub(crate) allowed_by: Option<String>,
    /// The time of the last call, unless metrics show that it was within an hour.
    pub(super) last: Option<String>,
}

#[derive(Default)]
pub(super) struct Survey {
    pub(super) scope: Scope,
    pub(super) entries: Entries,
    pub(super) allows_by_default: bool,
    pub(super) memory: RememberedAnswer,
    /// The services that have proxies, or have had some.
    pub(super) known: BTreeSet<ServiceName>,
    // The other fields have only what concerns the scope.
    pub(super) proxies: Vec<ProxyRow>,
    pub(super) calls: Vec<Call>,
    /// The UDP ports to which no intention applies yet.
    pub(super) udp_ports: BTreeSet<(ServiceName, u16)>,
    pub(super) tcp_ports: BTreeSet<(ServiceName, u16)>,
    /// The services of a project that do not run, such as a migration.
    pub(super) idle: BTreeSet<ServiceName>,
}

impl Scope {
    pub(super) fn covers(&self, service: &ServiceName) -> bool {
        self.0.iter().any(|name| name.covers(service))
    }

    /// The namespace in which the arguments of `--allow` and `--refuse` are read: that of the whole scope, if it has one.
    pub(super) fn namespace(&self) -> Option<&str> {
        let first = self.0.first()?.namespace();
        self.0.iter().all(|name| name.namespace() == first).then_some(first)
    }
}

impl Survey {
    /// `client` has no namespace. `window` limits the age of the callers.
    pub(super) async fn read(client: &Client, scope: Scope, window: Option<Duration>) -> Result<Self, Failure> {
        let wanted = edges::Remembered { window: window.map(parameter::Days), needs: true, ..Default::default() };
        let memory = client.call(edges::REMEMBERED.with(&wanted)).read().await;
        let mut memory: RememberedAnswer = memory.context("Error reading the remembered edges")?;
        memory.plain_callers.retain(|caller| scope.covers(&caller.to));

        let mut calls = calls(client, Some(&memory)).await?;
        calls.retain(|call| scope.covers(&call.to));

        let mut proxies =
            crate::commands::proxies::read_all(client).await.context("Error listing the proxies")?.proxies;
        let known = proxies.iter().map(|proxy| &proxy.service).chain(memory.reporting_since.keys()).cloned().collect();
        proxies.retain(|proxy| scope.covers(&proxy.service));

        let policy = client.call(defaults::GET_POLICY).read().await.context("Error reading the default policy")?;
        let mut survey = Self {
            entries: Entries::read(client).await?,
            allows_by_default: policy.default_policy == DefaultPolicy::Allow,
            scope,
            memory,
            known,
            proxies,
            calls,
            ..Self::default()
        };

        let request = client.call(machine::LISTENERS.with(&machine::OfNode::default()));
        let machines = request.read().await.context("Error listing the listeners of machines")?;
        machines.into_iter().flat_map(|machine| machine.listeners).for_each(|group| survey.add_listeners(group));
        Ok(survey)
    }

    /// How long to wait if a service has joined only moments ago.
    pub(super) fn time_to_first_reports(&self) -> Option<Duration> {
        let connected = self.proxies.iter().filter(|proxy| proxy.server.is_some());
        let since = connected.map(|proxy| self.memory.reporting_since.get(&proxy.service));
        let observed = since.map(|since| since.map(|since| remembered::age(since)).unwrap_or_default());
        FIRST_REPORTS.checked_sub(observed.min()?)
    }

    fn add_listeners(&mut self, ListenerGroup { protection, kind, service, ports, .. }: ListenerGroup) {
        if !self.scope.covers(&service) {
            return;
        }
        if kind == ListenerKind::Udp && protection == Protection::OpenByAccident {
            self.udp_ports.extend(ports.iter().map(|port| (service.clone(), *port)));
        } else if kind == ListenerKind::Tcp {
            self.tcp_ports.extend(ports.iter().map(|port| (service.clone(), *port)));
        } else if kind == ListenerKind::Idle {
            self.idle.insert(service);
        }
    }

    /// The services of the scope that run, have run, or have config entries.
    pub(super) fn services(&self) -> BTreeSet<ServiceName> {
        let mut services = BTreeSet::from_iter(self.proxies.iter().map(|proxy| proxy.service.clone()));
        services.extend(self.calls.iter().map(|call| call.to.clone()));
        services.extend(self.idle.iter().cloned());
        services.extend(self.memory.reporting_since.keys().cloned());
        services.extend(self.entries.stored().map(|(_, name, _)| name));

        services.retain(|service| !service.is_wildcard() && self.scope.covers(service));
        services
    }
}

/// The calls of the last hour and the remembered ones, each pair once.
pub(crate) async fn calls(client: &Client, memory: Option<&RememberedAnswer>) -> Result<Vec<Call>, Failure> {
    let summary = edges::Summary { window: Some(remembered::METRICS_KEPT), needs: true, ..Default::default() };
    let metrics = client.call(edges::SUMMARY.with(&summary)).read().await.context("Error reading the calls")?;

    let recent = metrics.edges.into_iter().chain(metrics.incoming);
    let recent =
        recent.filter(|edge| edge.calls.is_used() && edge.peer.is_empty() && !edge.forwarded).map(|edge| Call {
            from: edge.from,
            to: edge.to,
            need: edge.need,
            allowed: edge.allowed,
            allowed_by: edge.allowed_by,
            last: None,
        });

    let earlier = memory.iter().flat_map(|memory| &memory.edges).filter(|edge| edge.peer.is_empty());
    let earlier = earlier.filter_map(|edge| {
        Some(Call {
            from: edge.from.clone(),
            to: edge.to.clone()?,
            need: edge.need.clone(),
            allowed: edge.allowed,
            allowed_by: edge.allowed_by.clone(),
            last: Some(edge.last.clone()),
        })
    });

    // A proxy chooses the names in its reports, and a wildcard would allow more than was observed.
    let is_name = |name: &ServiceName| !name.is_empty() && !name.as_str().contains('*');
    let mut pairs = BTreeMap::new();
    for call in recent.chain(earlier).filter(|call| is_name(&call.from) && is_name(&call.to)) {
        pairs.entry((call.to.clone(), call.from.clone())).or_insert(call);
    }
    Ok(pairs.into_values().collect())
}
