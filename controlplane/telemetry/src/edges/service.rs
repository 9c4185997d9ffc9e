//! OTLP's gRPC service for metrics, to which proxies send their reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};
use weft_mesh::{Mesh, ProxyId};
use weft_model::ServiceName;
use weft_model::catalog::ServiceKind;
use weft_proto::otlp::collector::metrics::v1::metrics_service_server::{MetricsService, MetricsServiceServer};
use weft_proto::otlp::collector::metrics::v1::{
    ExportMetricsPartialSuccess, ExportMetricsServiceRequest, ExportMetricsServiceResponse,
};
use weft_proto::otlp::common::v1::any_value::Value;
use weft_proto::otlp::metrics::v1::ResourceMetrics;
use weft_state::{StateView, Store};
use weft_xds::authenticator::Authenticator;

use super::counts::Counts;
use super::report::{Callee, Report};
use super::table::Calls;
use super::{LocalEdges, failover};

/// The size limit of a report in bytes. A busy upstream takes about 1.5 KB.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The resource attributes with the service ID of the proxy, and with its node.
const PROXY_ID: &str = "service.instance.id";
const NODE: &str = "weft.node";

/// The tonic server of the service. Cheap to clone.
pub type ProxyMetrics = InterceptedService<MetricsServiceServer<Receiver>, Authenticator>;

/// Records the reports of proxies.
pub struct Receiver {
    edges: LocalEdges,
    proxies: Authenticator,
    store: Arc<Store>,
    mesh: Arc<Mesh>,
}

pub fn service(edges: LocalEdges, proxies: Authenticator, store: Arc<Store>, mesh: Arc<Mesh>) -> ProxyMetrics {
    let server = MetricsServiceServer::new(Receiver { edges, proxies: proxies.clone(), store, mesh });
    InterceptedService::new(server.max_decoding_message_size(REQUEST_BYTES_MAX), proxies)
}

#[tonic::async_trait]
impl MetricsService for Receiver {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        let mut rejected = 0;
        for (position, resource) in request.get_ref().resource_metrics.iter().enumerate() {
            let metrics = resource.scope_metrics.iter().flat_map(|scope| &scope.metrics);
            // A proxy sends one resource.
            let (0, Some(id), Some(node)) = (position, attribute(resource, PROXY_ID), attribute(resource, NODE)) else {
                rejected += i64::try_from(metrics.count()).unwrap_or_default();
                continue;
            };
            let (proxy, caller) = self.proxies.authenticate(&request, id, node)?;
            let report = Report::read(metrics);
            rejected += report.rejected;
            let calls = self.calls(&proxy, caller, report);
            self.edges.0.lock().record(calls, weft_clock::now());
        }
        let partial_success = (rejected > 0).then(|| ExportMetricsPartialSuccess {
            rejected_data_points: rejected,
            error_message: "weft keeps only the statistics that proxies report about their upstreams".to_owned(),
        });
        Ok(Response::new(ExportMetricsServiceResponse { partial_success }))
    }
}

impl Receiver {
    /// Adds up the clusters of a report by the called service.
    fn calls(&self, proxy: &ProxyId, caller: ServiceName, mut report: Report) -> Calls {
        let state = self.store.current();
        let view = StateView::new(&state);
        let kind = view.own_service(&proxy.node, &proxy.id).map(|service| service.value.kind);
        // The callers of a terminating gateway report the same calls.
        if kind == Some(ServiceKind::TerminatingGateway) {
            report.clusters.clear();
        }
        failover::assign(&mut report.clusters, || failover::aggregates(&self.mesh, &view, proxy));
        let mut callees = BTreeMap::<Callee, (Counts, u64)>::new();
        let callee_of = if kind == Some(ServiceKind::MeshGateway) { Callee::of_mesh_gateway } else { Callee::in_state };
        for (name, cluster) in &report.clusters {
            let Some(callee) = callee_of(name, &self.mesh, &view) else { continue };
            let (counts, open) = callees.entry(callee).or_default();
            *counts += &cluster.counts;
            *open = open.saturating_add(cluster.open);
        }
        let digest = Sha256::digest(proxy.to_string());
        let proxy = digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        Calls { proxy, caller, interval: report.interval(), callees }
    }
}

fn attribute<'a>(metrics: &'a ResourceMetrics, key: &str) -> Option<&'a str> {
    let attribute = metrics.resource.as_ref()?.attributes.iter().find(|attribute| attribute.key == key)?;
    let Value::StringValue(text) = attribute.value.as_ref()?.value.as_ref()? else { return None };
    Some(text)
}
