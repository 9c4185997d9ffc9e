//! OTLP's gRPC service for metrics, to which proxies send their reports.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use sha2::{Digest as _, Sha256};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Bytes, Service, http};
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use weft_mesh::call::CallView;
use weft_mesh::plan::application_cluster;
use weft_mesh::{Mesh, ProxyId, report_interval};
use weft_metrics::limits::reports;
use weft_model::ServiceName;
use weft_model::catalog::{self, ServiceKind};
use weft_model::config_entry::canary::Version;
use weft_model::intention::Action;
use weft_model::remembered::Counterpart;
use weft_names::stats::{REPORT_INTERVAL_ATTRIBUTE, REPORT_INTERVAL_HEADER};
use weft_proto::otlp::collector::metrics::v1::metrics_service_server::SERVICE_NAME;
use weft_proto::otlp::collector::metrics::v1::{ExportMetricsPartialSuccess, ExportMetricsServiceResponse};
use weft_state::{StateView, Store};
use weft_xds::authenticator::Authenticator;

use super::counts::Counts;
use super::otlp::ResourceMetrics;
use super::report::{self, Callee, ClusterReport, Report};
use super::table::Calls;
use super::{LocalEdges, failover, outcomes};
use crate::recorder::Recorder;

/// The size limit of a report in bytes. A busy upstream takes about 1.5 KB.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The resource attributes with the service ID of the proxy, and with its node.
const PROXY_ID: &str = "service.instance.id";
const NODE: &str = "weft.node";

/// The tonic server of the service. Cheap to clone.
pub type ProxyMetrics = InterceptedService<Receiver, Authenticator>;

/// Records the reports of proxies.
#[derive(Clone)]
pub struct Receiver {
    edges: LocalEdges,
    recorder: Recorder,
    proxies: Authenticator,
    store: Arc<Store>,
    mesh: Arc<Mesh>,
}

pub fn service(
    edges: LocalEdges,
    recorder: Recorder,
    proxies: Authenticator,
    store: Arc<Store>,
    mesh: Arc<Mesh>,
) -> ProxyMetrics {
    InterceptedService::new(Receiver { edges, recorder, proxies: proxies.clone(), store, mesh }, proxies)
}

/// `ExportMetricsServiceRequest` with its resources still encoded.
#[derive(prost::Message)]
struct ExportRequest {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    resource_metrics: Vec<Bytes>,
}

impl NamedService for Receiver {
    const NAME: &'static str = SERVICE_NAME;
}

impl Service<http::Request<Body>> for Receiver {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if !request.uri().path().ends_with("/Export") {
            return Box::pin(ready(Ok(Status::unimplemented("the only method is Export").into_http())));
        }
        let mut grpc = Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_BYTES_MAX);
        let export = Export(self.clone());
        Box::pin(async move { Ok(grpc.unary(export, request).await) })
    }
}

struct Export(Receiver);

impl UnaryService<ExportRequest> for Export {
    type Response = ExportMetricsServiceResponse;
    type Future = Ready<Result<Response<Self::Response>, Status>>;

    fn call(&mut self, request: Request<ExportRequest>) -> Self::Future {
        ready(self.0.export(&request))
    }
}

impl Receiver {
    fn export(&self, request: &Request<ExportRequest>) -> Result<Response<ExportMetricsServiceResponse>, Status> {
        let mut rejected = 0;
        let mut interval_ms = None;
        let state = self.store.current();
        let view = StateView::untracked(&state);
        for (position, resource) in request.get_ref().resource_metrics.iter().enumerate() {
            let resource = ResourceMetrics(resource);
            if !resource.is_complete() {
                return Err(Status::invalid_argument(format!(
                    "resource_metrics[{position}]: is no valid protobuf message"
                )));
            }

            // A proxy sends one resource.
            let sender = if position == 0 { resource.attribute(PROXY_ID).zip(resource.attribute(NODE)) } else { None };
            let Some((id, node)) = sender else {
                rejected += i64::try_from(resource.metrics().count()).unwrap_or_default();
                continue;
            };
            let (proxy, caller) = self.proxies.authenticate(request, id, node)?;
            let near = resource.attribute(reports::ATTRIBUTE).unwrap_or_default();
            reports::RECEIVED.record(proxy.node.as_str(), proxy.id.as_str(), near, Instant::now());

            let mut outcomes = outcomes::Reported::default();
            let metrics = resource
                .metrics()
                .filter(|metric| metric.as_ref().is_none_or(|(name, point)| !outcomes.takes(name, point)));
            let mut report = Report::read(metrics);
            let registration = view.own_service(&proxy.node, &proxy.id);
            report.set_stated_interval(resource.attribute(REPORT_INTERVAL_ATTRIBUTE));
            self.edges.outcomes.lock().record(&view, &proxy, (outcomes, report.interval), weft_host::now());
            rejected += report.rejected;

            let plain = std::mem::take(&mut report.plain);
            let (mut calls, is_in_canary) = self.calls(
                &view,
                (&proxy, registration.as_ref().map(|registration| registration.value.kind)),
                caller,
                report,
            );
            if let Some(sidecar) = &registration {
                add_plain_requests(&mut calls, &sidecar.value, &plain);
            }
            let is_judged = || is_in_canary || calls.callees.keys().any(|to| view.trial_of(&to.service).is_some());
            interval_ms =
                registration.and_then(|registration| report_interval::of_proxy(&view, &registration.value, is_judged));
            let calls = Calls { next: interval_ms.map(Duration::from_millis), ..calls };
            self.edges.table.lock().record(calls, weft_host::now());
        }

        let partial_success = (rejected > 0).then(|| ExportMetricsPartialSuccess {
            rejected_data_points: rejected,
            error_message: "weft keeps only the statistics that proxies report about their upstreams".to_owned(),
        });
        let mut response = Response::new(ExportMetricsServiceResponse { partial_success });
        if let Some(ms) = interval_ms {
            response.metadata_mut().insert(REPORT_INTERVAL_HEADER, ms.into());
        }
        Ok(response)
    }

    /// Adds up the clusters of a report by the called service, for the tables, the recorder and the running canaries.
    /// Also returns whether a canary waits for the reports of the proxy.
    fn calls(
        &self,
        view: &StateView<'_>,
        (proxy, kind): (&ProxyId, Option<ServiceKind>),
        caller: ServiceName,
        mut report: Report,
    ) -> (Calls, bool) {
        // The callers of a terminating gateway report the same calls.
        if kind == Some(ServiceKind::TerminatingGateway) {
            report.clusters.clear();
        }
        failover::assign(&mut report.clusters, |used| failover::aggregates(&self.mesh, view, proxy, used));

        let mut callees = BTreeMap::<Callee, (Counts, u64)>::new();
        let mut subsets = BTreeMap::<_, Counts>::new();
        let mut ports = BTreeMap::<_, Counts>::new();
        let mut targets = Vec::new();
        let mut detected = Vec::new();
        let callee_of = if kind == Some(ServiceKind::MeshGateway) { Callee::of_mesh_gateway } else { Callee::in_state };
        for (name, cluster) in &report.clusters {
            let Some(callee) = callee_of(name, &self.mesh, view) else { continue };
            for protocol in report::detected(cluster.detected) {
                detected.push((callee.clone(), (report::port_in(name), protocol)));
            }
            let subset = callee.subset_in(name);
            if let Some(subset) = &subset {
                *subsets.entry((callee.clone(), subset.clone())).or_default() += &cluster.counts;
            }
            if !cluster.counts.is_empty() || cluster.open > 0 {
                *ports.entry((callee.clone(), report::port_in(name))).or_default() += &cluster.counts;
            }
            if callee.peer.is_empty() {
                targets.push((Version { service: callee.service.clone(), subset }, cluster));
            }
            let (counts, open) = callees.entry(callee).or_default();
            *counts += &cluster.counts;
            *open = open.saturating_add(cluster.open);
        }

        // The counts of a service's only port would repeat those of its edge.
        let named = ports.keys().filter(|(_, port)| !port.is_empty());
        let with_named_port: BTreeSet<_> = named.map(|(callee, _)| callee.clone()).collect();
        ports.retain(|(callee, _), _| {
            with_named_port.contains(callee) || !view.mesh_destination(&callee.service).ports.is_empty()
        });

        // A mesh gateway forwards the calls of others, whose own datacenters remember them.
        if kind != Some(ServiceKind::MeshGateway) {
            let used = callees.iter().filter(|(_, (counts, open))| !counts.is_empty() || *open > 0);
            let used = used.map(|(callee, _)| {
                let Callee { service: name, datacenter, peer, .. } = callee.clone();
                Counterpart::Service { name, datacenter, peer }
            });
            self.recorder.note_report(&caller, used);
        }

        // The refusals of a denied caller say nothing about a version, and its reports must not decide about one.
        let is_allowed = |to: &ServiceName| {
            kind != Some(ServiceKind::MeshGateway)
                && CallView::of(&self.mesh, view, Some(weft_host::now())).ruling(&caller, to).action
                    != Some(Action::Deny)
        };
        let is_in_canary =
            self.edges.canaries.lock().record((proxy, report.interval()), &targets, is_allowed, weft_host::now());

        let id = proxy.clone();
        let digest = Sha256::digest(proxy.to_string());
        let proxy = digest.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        (
            Calls { proxy, id, caller, interval: report.interval(), next: None, callees, subsets, ports, detected },
            is_in_canary,
        )
    }
}

/// Adds the requests that a sidecar has received from callers without a proxy.
fn add_plain_requests(calls: &mut Calls, sidecar: &catalog::Service, plain: &BTreeMap<String, ClusterReport>) {
    if plain.is_empty() {
        return;
    }

    let callee = Callee { is_plain: true, ..Callee::local(&calls.caller) };
    let named: Vec<_> = sidecar.ports.iter().filter(|port| !port.default).map(|port| port.name.as_str()).collect();
    for port in named.iter().copied().chain([""]) {
        let Some(cluster) = plain.get(&application_cluster(sidecar, port)) else { continue };
        if cluster.counts.is_empty() && cluster.open == 0 {
            continue;
        }

        let (counts, open) = calls.callees.entry(callee.clone()).or_default();
        *counts += &cluster.counts;
        *open = open.saturating_add(cluster.open);
        if !named.is_empty() {
            calls.ports.insert((callee.clone(), port.to_owned()), cluster.counts);
        }
        for protocol in report::detected(cluster.detected) {
            calls.detected.push((callee.clone(), (port.to_owned(), protocol)));
        }
    }
}
