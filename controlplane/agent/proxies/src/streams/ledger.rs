//! The ledgers of xDS acknowledgements for the HTTP API: that of this server, and those of all servers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;
use weft_calls::{AllServers, Answers, ServersAsked};
use weft_host::{Change, Enforcement, PlanRefused, ProxyLedger, ProxyStream, ServiceImpact, StreamsQuery};
use weft_metrics::Gauge;
use weft_model::ServiceName;
use weft_model::health::CheckStatus;
use weft_policy::observed::proxies::{StreamRow, SyncState};
use weft_state::{State, StateView, Store};
use weft_xds::ledger::Ledger;
use weft_xds::set::ResourceType;

use super::impact::Planner;
use super::sync_state::{PROXY_STREAMS, answer, sync_state};
use crate::rollout::Rollouts;

/// How long a server may take to list its streams.
const STREAMS_WAIT: Duration = Duration::from_millis(500);

/// See [`ProxyLedger`].
pub struct LedgerView {
    pub planner: Planner,
    pub ledger: Ledger,
    pub store: Arc<Store>,
    pub all: AllServers,
    pub rollouts: Rollouts,
}

impl LedgerView {
    /// Removes Envoy's closed connections and notices from the services that are known to have no Envoy.
    async fn only_for_envoy(&self, mut services: Vec<ServiceImpact>) -> Vec<ServiceImpact> {
        let concerned = services.iter().filter(|row| !row.listeners.is_empty() || !row.envoy_notices.is_empty());
        let names: BTreeSet<_> = concerned.map(|row| row.service.clone()).collect();
        if names.is_empty() {
            return services;
        }

        let (mut servers, mut has_envoy) = self.envoys(Some(names.clone())).await;
        // A service without a stream is taken to be like the others.
        if !has_envoy.values().any(|has| *has) && names.into_iter().any(|name| !has_envoy.contains_key(&Some(name))) {
            (servers, has_envoy) = self.envoys(None).await;
        }

        let by_default = has_envoy.is_empty() || has_envoy.values().any(|has| *has);
        for row in &mut services {
            if servers.unreported.is_empty() && !has_envoy.get(&Some(row.service.clone())).unwrap_or(&by_default) {
                row.reconnecting = 0;
                row.listeners.clear();
                row.notices.retain(|notice| !row.envoy_notices.contains(notice));
            }
        }
        services
    }

    /// For the services with streams, whether one of these is an Envoy's.
    async fn envoys(
        &self,
        services: Option<BTreeSet<ServiceName>>,
    ) -> (ServersAsked, BTreeMap<Option<ServiceName>, bool>) {
        let (servers, streams) = self.streams(StreamsQuery { services, ..StreamsQuery::default() }).await;
        let state = self.store.current();
        let view = StateView::untracked(&state);
        let mut has_envoy = BTreeMap::new();
        for stream in &streams {
            let service =
                view.own_service(&stream.node, &stream.id).and_then(|proxy| proxy.value.proxy_identity().cloned());
            *has_envoy.entry(service).or_default() |= stream.agent.starts_with("envoy");
        }
        (servers, has_envoy)
    }
}

impl ProxyLedger for LedgerView {
    fn proxies(&self) -> Value {
        self.ledger.list().into_iter().map(|record| self.with_health(weft_codec::json::value(&record))).collect()
    }

    fn impact(&self, before: Arc<State>, after: State) -> BoxFuture<'_, Result<Vec<ServiceImpact>, PlanRefused>> {
        async { Ok(self.only_for_envoy(self.planner.impact(before, after).await?).await) }.boxed()
    }

    fn closing(&self, before: Arc<State>, after: Arc<State>) -> BoxFuture<'_, (Vec<ServiceImpact>, bool)> {
        async {
            let (services, has_more) = self.planner.closing(self.ledger.clone(), before, after).await;
            let mut services = self.only_for_envoy(services).await;
            services.retain(|row| !row.listeners.is_empty());
            (services, has_more)
        }
        .boxed()
    }

    fn gauges(&self) -> Vec<Gauge> {
        let states: Vec<_> = self.ledger.records(|record| Some(sync_state(record).0));
        let names = [("in-step", SyncState::InStep), ("waiting", SyncState::Waiting), ("refused", SyncState::Refused)];

        let mut gauges = Vec::new();
        for (name, state) in names {
            let count = states.iter().filter(|known| **known == state).count();
            gauges.push(Gauge::count("xds.server.proxies", vec![("state", name.to_owned())], count));
        }
        for resource_type in ResourceType::all() {
            let labels = vec![("type", resource_type.kind().short.to_owned())];
            gauges.push(Gauge::new("xds.server.rejections", labels, self.ledger.rejections(resource_type)));
        }
        gauges.push(Gauge::count("xds.server.streams", vec![("version", "v3".to_owned())], states.len()));
        gauges
    }

    fn streams(&self, query: StreamsQuery) -> BoxFuture<'_, (ServersAsked, Vec<ProxyStream>)> {
        async move {
            let here = || answer(&self.ledger, query.clone());
            let Answers { by_server, servers } = self.all.ask_with_own(PROXY_STREAMS, &query, STREAMS_WAIT, here).await;
            let mut all = Vec::new();
            for (server, streams) in by_server {
                all.extend(streams.into_iter().map(|stream| {
                    let record = stream.record.map(|record| self.with_health(record));
                    ProxyStream { server: server.clone(), record, ..stream }
                }));
            }
            (servers, all)
        }
        .boxed()
    }

    fn enforcement(&self, change: Change, max_wait: Duration) -> BoxFuture<'_, Enforcement> {
        self.rollouts.of_policy(change, max_wait).boxed()
    }
}

impl LedgerView {
    /// Adds to the record of a stream the worst status of the checks of the proxy and its node; `null` if the proxy is
    /// not in the catalog.
    fn with_health(&self, record: Value) -> Value {
        let [node, id] = ["node_name", "node"].map(|key| record[key].as_str().unwrap_or_default());
        let instance = StateView::new(&self.store.current()).instance(&node.into(), &id.into());
        let statuses = instance.map(|instance| instance.checks.into_iter().map(|check| check.value.status));
        let health = statuses.map(|statuses| statuses.max().unwrap_or(CheckStatus::Passing).into());
        weft_codec::json::value(&StreamRow { record, health })
    }
}

/// The streams of all servers that answer.
pub(crate) async fn ask_all(all: &AllServers, query: &StreamsQuery) -> Vec<ProxyStream> {
    let answers = all.ask(PROXY_STREAMS, query, STREAMS_WAIT).await;
    answers.by_server.into_iter().flat_map(|(_, streams)| streams).collect()
}
