//! The parts of a test server that has no other datacenter, no peer and no proxy that reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use uuid::Uuid;
use weft_calls::ServersAsked;
use weft_host::canary::StepQuestion;
use weft_host::detach::{DetachOptions, DetachPlan};
use weft_host::*;
use weft_metrics::Gauge;
use weft_model::peering::PeeringOp;
use weft_model::prepared_query::ServiceQuery;
use weft_model::secret::Secret;
use weft_model::{Datacenter, ServiceName};
use weft_policy::canary::Observation;
use weft_policy::observed::{EdgeHistory, EdgeQuery, EdgeSummary, TapEvent, TapQuery};
use weft_state::{FailoverResult, State};

pub(super) struct Alone;

impl Datacenters for Alone {
    fn pass_on(&self, _: &str, _: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        panic!("no other datacenter exists")
    }

    fn links(&self) -> BTreeMap<Datacenter, DatacenterLink> {
        BTreeMap::new()
    }

    fn problems(&self) -> Vec<String> {
        Vec::new()
    }

    fn fail_over(&self, _: ServiceQuery, _: Secret) -> BoxFuture<'_, FailoverResult> {
        nothing()
    }

    fn enforcement(
        &self,
        _: Change,
        _: weft_host::RolloutReader,
        _: Duration,
    ) -> BoxFuture<'_, BTreeMap<Datacenter, Result<VisibleEnforcement, DatacenterError>>> {
        nothing()
    }

    fn canary(&self, _: StepQuestion) -> BoxFuture<'_, BTreeMap<Datacenter, Result<Observation, DatacenterError>>> {
        nothing()
    }

    fn cut(&self, _: Change, _: u64, _: Vec<ServiceName>) -> BoxFuture<'_, Vec<Datacenter>> {
        nothing()
    }

    fn join(&self, _: String) -> BoxFuture<'_, Result<(), ClusterError>> {
        refused()
    }

    fn join_token(&self, _: Datacenter, _: Duration) -> BoxFuture<'_, Result<String, ClusterError>> {
        refused()
    }

    fn become_secondary(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        refused()
    }

    fn plan_detachment(&self, _: DetachOptions) -> BoxFuture<'_, Result<DetachPlan, ClusterError>> {
        refused()
    }

    fn detach(&self, _: DetachOptions) -> BoxFuture<'_, Result<(), ClusterError>> {
        refused()
    }

    fn detachment_waits(&self) -> BoxFuture<'_, Vec<String>> {
        nothing()
    }

    fn check_join(&self) -> BoxFuture<'_, Result<(), ClusterError>> {
        refused()
    }

    fn promote(&self, _: bool) -> BoxFuture<'_, Result<(), ClusterError>> {
        refused()
    }
}

impl Peerings for Alone {
    fn is_enabled(&self) -> bool {
        true
    }

    fn token(&self, _: Uuid, _: &Secret, _: &[String]) -> Result<String, PeeringTokenError> {
        Ok("e30=".to_owned())
    }

    fn exchange(&self, _: PeeringRequest) -> BoxFuture<'_, Result<PeeringOp, EstablishError>> {
        Box::pin(async { Err(EstablishError::Refused("only servers talk to cluster peers".to_owned())) })
    }
}

impl Edges for Alone {
    fn outgoing(&self, _: EdgeQuery, _: Datacenter) -> BoxFuture<'_, serde_json::Value> {
        nothing()
    }

    fn summary(&self, _: EdgeQuery) -> BoxFuture<'_, EdgeSummary> {
        nothing()
    }

    fn history(&self, _: EdgeQuery) -> BoxFuture<'_, EdgeHistory> {
        nothing()
    }
}

impl Taps for Alone {
    fn tap(&self, _: TapQuery) -> Result<BoxStream<'static, TapEvent>, TooManyTaps> {
        Ok(Box::pin(futures::stream::empty()))
    }
}

impl ProxyLedger for Alone {
    fn proxies(&self) -> Value {
        json!([{
            "stream": 1, "node": "web-sidecar-proxy", "node_name": "n1", "cluster": "web", "agent": "", "peer": "",
            "protocol": "delta", "connected_at_ms": 0, "offered_index": 0, "types": {}, "notices": [], "health": null,
        }])
    }

    fn closing(&self, _: Arc<State>, _: Arc<State>) -> BoxFuture<'_, (Vec<ServiceImpact>, bool)> {
        Box::pin(async { (Vec::new(), false) })
    }

    fn impact(&self, _: Arc<State>, _: State) -> BoxFuture<'_, Result<Vec<ServiceImpact>, PlanRefused>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn gauges(&self) -> Vec<Gauge> {
        Vec::new()
    }

    fn streams(&self, _: StreamsQuery) -> BoxFuture<'_, (ServersAsked, Vec<ProxyStream>)> {
        nothing()
    }

    fn enforcement(&self, _: Change, _: Duration) -> BoxFuture<'_, Enforcement> {
        nothing()
    }
}

fn nothing<T: Default>() -> BoxFuture<'static, T> {
    Box::pin(async { T::default() })
}

fn refused<T>() -> BoxFuture<'static, Result<T, ClusterError>> {
    Box::pin(async { Err(ClusterError::Refused("Must be a server to join WAN cluster".to_owned())) })
}
