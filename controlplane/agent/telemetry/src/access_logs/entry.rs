//! Reads the entries of a proxy's access logs. Texts are shortened, and the query of a path is removed.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use weft_mesh::Mesh;
use weft_mesh::authz::split_revision;
use weft_mesh::plan::{called_service, denying_rule};
use weft_model::catalog::ServiceKind;
use weft_model::config_entry::{Document as _, Protocol, TerminatingGateway};
use weft_model::discovery_chain::is_ambiguous;
use weft_model::revocation::Holder;
use weft_model::{ServiceName, Timestamp};
use weft_names::{Identity, ServerName, SpiffeId};
use weft_policy::observed::{Refusal, RefusedPair, ReportingProxy, RequestLine, TappedRequest};
use weft_proto::address::socket;
use weft_proto::envoy::access_log_entry::tls_properties::certificate_properties::subject_alt_name::San;
use weft_proto::envoy::access_log_entry::{AccessLogCommon, AccessLogType, HttpAccessLogEntry, TcpAccessLogEntry};
use weft_proto::envoy::core::RequestMethod;
use weft_state::StateView;
use weft_xds::resources::agent_log::RULE_HEADER;

use crate::edges::Callee;

/// The rule of a refusal if the caller has no certificate that the proxy trusts.
const CERTIFICATE_RULE: &str = "certificate";

/// The rule of a refused connection if the intentions have changed since, and allow it now.
const UNKNOWN_RULE: &str = "unknown";

/// The maximum length of a text in bytes.
const TEXT_MAX: usize = 256;

/// A time of a proxy that is further from the time of this server is replaced.
const SKEW_MAX: Duration = Duration::from_secs(60);

/// Reads the entries of one proxy.
pub(super) struct Reader<'a> {
    mesh: &'a Mesh,
    view: &'a StateView<'a>,
    proxy: ReportingProxy,
    service: &'a ServiceName,
    /// The services for which a terminating gateway accepts calls; `None` for other proxies.
    linked: Option<Vec<ServiceName>>,
    now: Timestamp,
}

/// A service in a certificate.
struct Caller {
    service: ServiceName,
    peer: Option<String>,
    trust_domain: String,
}

/// A connection without TLS.
#[derive(Clone, Copy)]
pub(super) struct PlainConnection {
    pub(super) from: IpAddr,
    /// The called address, with the port of the application.
    pub(super) called: Option<SocketAddr>,
    /// Whether this is the first report of the connection.
    pub(super) is_new: bool,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        mesh: &'a Mesh,
        view: &'a StateView<'a>,
        proxy: ReportingProxy,
        service: &'a ServiceName,
        now: Timestamp,
    ) -> Self {
        let registered = view.own_service(&proxy.node, &proxy.id.as_str().into());
        let linked = registered.filter(|proxy| proxy.value.kind == ServiceKind::TerminatingGateway).map(|_| {
            let entry = view.config_entry(TerminatingGateway::KIND, service.as_str());
            let gateway = entry.as_ref().and_then(|entry| entry.value.document());
            gateway.map(|gateway| view.linked_services(gateway).into_keys().collect()).unwrap_or_default()
        });
        Self { mesh, view, proxy, service, linked, now }
    }

    pub(super) fn refused_request(&self, entry: &HttpAccessLogEntry) -> Option<Refusal> {
        let common = entry.common_properties.as_ref()?;
        let refusal = match common.tls_properties {
            Some(_) => {
                self.refusal(common, self.called(common)?, self.caller(common), rule(entry).unwrap_or(UNKNOWN_RULE))
            }
            None => self.refused_by_caller(common)?,
        };
        Some(Refusal { request: Some(request_line(entry)?), ..refusal })
    }

    /// A listener does not contain the names of rules, because a change of it closes its connections. So the rule is the
    /// one that denies the caller now.
    pub(super) fn refused_connection(&self, entry: &TcpAccessLogEntry) -> Option<Refusal> {
        let common = entry.common_properties.as_ref()?;
        // A public listener reports only connections with TLS, or whose handshake has failed.
        if common.tls_properties.is_none() && common.downstream_transport_failure_reason.is_empty() {
            return self.refused_by_caller(common);
        }
        let to = self.called(common)?;
        if is_revoked_in_handshake(&common.downstream_transport_failure_reason) {
            return Some(self.refusal(common, to, self.caller(common), CERTIFICATE_RULE));
        }

        let caller = if is_verified(&common.downstream_transport_failure_reason) { self.caller(common) } else { None };
        let Some(caller) = caller else {
            return Some(self.refusal(common, to, None, CERTIFICATE_RULE));
        };
        let authorization = self.mesh.authorization(self.view, &to, Protocol::Tcp);
        let rule = authorization.value.as_ref()?.rule_that_denies(&caller.trust_domain, &caller.service);
        Some(self.refusal(common, to, Some(caller), rule.unwrap_or(UNKNOWN_RULE)))
    }

    /// A call of its own application that a transparent or isolated proxy has refused. The refusal is listed under another service,
    /// so the proxy does not choose the rule.
    fn refused_by_caller(&self, common: &AccessLogCommon) -> Option<Refusal> {
        let called = socket(common.downstream_local_address.as_ref())?;

        // An explicit upstream is recognized by its local port, and counts only if a rule denies it.
        let of_upstream = || {
            let proxies =
                self.view.mesh_registrations(self.service).filter_map(|(_, sidecar)| sidecar.proxy.as_deref());
            let mut upstreams = proxies.flat_map(|proxy| &proxy.upstreams);
            let upstream = upstreams
                .find(|upstream| upstream.local_bind_port == called.port() && upstream.destination_peer.is_empty())?;
            let to = &upstream.destination_name;
            denying_rule(self.mesh, self.view, self.service, to).is_some().then(|| to.clone())
        };

        let to = called_service(self.mesh, self.view, Some(&self.proxy.node), called).or_else(of_upstream)?;
        let rule = denying_rule(self.mesh, self.view, self.service, &to);

        let caller =
            Caller { service: self.service.clone(), peer: None, trust_domain: self.view.trust_domain()?.to_owned() };
        Some(self.refusal(common, to, Some(caller), rule.as_deref().unwrap_or(UNKNOWN_RULE)))
    }

    pub(super) fn plain_connection(&self, entry: &TcpAccessLogEntry) -> Option<PlainConnection> {
        let common = entry.common_properties.as_ref()?;
        let local = socket(common.downstream_local_address.as_ref());
        Some(PlainConnection {
            from: socket(common.downstream_remote_address.as_ref())?.ip().to_canonical(),
            called: local.map(|local| SocketAddr::new(local.ip().to_canonical(), self.application_port(local.port()))),
            is_new: common.access_log_type() == AccessLogType::TcpUpstreamConnected,
        })
    }

    /// A proxy reports its own port if the kernel has redirected the connection, and otherwise that of the application.
    fn application_port(&self, reported: u16) -> u16 {
        let Some(sidecar) = self.view.own_service(&self.proxy.node, &self.proxy.id.as_str().into()) else {
            return reported;
        };
        let mut ports = self.view.sidecar_ports(&self.proxy.node, &sidecar.value).into_iter();
        ports.find(|(_, of_sidecar)| *of_sidecar == reported).map_or(reported, |(of_application, _)| of_application)
    }

    /// Converts an access log entry to the request that a tap shows. Returns `None` if the entry is incomplete.
    pub(super) fn tapped(&self, entry: &HttpAccessLogEntry) -> Option<TappedRequest> {
        let common = entry.common_properties.as_ref()?;
        let response = entry.response.as_ref()?;

        let is_inbound = spiffe_id(common).is_some();
        let (from, peer, to) = match (is_inbound, self.caller(common)) {
            (true, Some(caller)) => (Some(caller.service), caller.peer, self.called(common)),
            (true, None) => (None, None, self.called(common)),
            (false, _) => (Some(self.service.clone()), None, self.service_of_cluster(&common.upstream_cluster)),
        };
        let (rule, revision) = rule(entry).map(split_revision).unzip();
        let duration = common.duration.or(common.time_to_last_downstream_tx_byte);

        Some(TappedRequest {
            time: self.time(common),
            from,
            peer,
            to,
            proxy: self.proxy.clone(),
            is_inbound,
            request: request_line(entry)?,
            status: response.response_code.and_then(|code| code.value.try_into().ok()).filter(|code| *code > 0),
            duration: duration
                .and_then(|took| nanoseconds(took.seconds, took.nanos)?.try_into().ok())
                .map(Duration::from_nanos),
            details: short(&response.response_code_details),
            rule: rule.map(short),
            revision: revision.flatten(),
        })
    }

    fn refusal(&self, common: &AccessLogCommon, to: ServiceName, caller: Option<Caller>, rule: &str) -> Refusal {
        // Envoy refuses a revoked caller in the filter of the intentions, and reports it as a denial by the default policy.
        let is_revoked = holder(common).is_some_and(|holder| self.view.state().is_revoked(holder));
        let rule = if is_revoked { CERTIFICATE_RULE } else { rule };

        let (rule, revision) = split_revision(rule);
        let (from, peer) = caller.map(|caller| (caller.service, caller.peer)).unzip();
        Refusal {
            time: self.time(common),
            pair: RefusedPair { to, from, peer: peer.flatten(), rule: short(rule) },
            revision,
            address: socket(common.downstream_remote_address.as_ref())
                .map(|address| address.to_string())
                .unwrap_or_default(),
            proxy: self.proxy.clone(),
            request: None,
        }
    }

    /// The service in the client's certificate, if it belongs to this mesh or to a peer.
    fn caller(&self, common: &AccessLogCommon) -> Option<Caller> {
        let id: SpiffeId = spiffe_id(common)?.parse().ok()?;
        let Identity::Service { service, .. } = id.identity() else { return None };
        let own = self.view.trust_domains()?;
        let mut trust_domain = id.trust_domain().to_string();
        let peer = if own.contains(&trust_domain) {
            own.current.clone_into(&mut trust_domain);
            None
        } else {
            Some(self.view.peers().into_iter().find(|(_, peer)| peer.trust_domain == trust_domain)?.0)
        };
        Some(Caller { service: short(service).as_str().into(), peer, trust_domain })
    }

    /// The service that the client of a public listener has called.
    fn called(&self, common: &AccessLogCommon) -> Option<ServiceName> {
        let Some(linked) = &self.linked else { return Some(self.service.clone()) };
        let name: ServerName = common.tls_properties.as_ref()?.tls_sni_hostname.parse().ok()?;
        let find = |name: &str| linked.iter().find(|service| service.as_str().eq_ignore_ascii_case(name));
        // A service with an ambiguous name is called with a label before its name.
        find(&name.labels.resolve(|name| !is_ambiguous(self.view, name) && find(name).is_some())).cloned()
    }

    fn service_of_cluster(&self, cluster: &str) -> Option<ServiceName> {
        let callee = Callee::in_state(cluster.trim_end_matches('.'), self.mesh, self.view)?;
        Some(short(callee.service.as_str()).as_str().into())
    }

    fn time(&self, common: &AccessLogCommon) -> Timestamp {
        let started = common.start_time.and_then(|time| nanoseconds(time.seconds, time.nanos)).map(Timestamp);
        started.filter(|time| (self.now.minus(SKEW_MAX)..=self.now).contains(time)).unwrap_or(self.now)
    }
}

/// Whether a CA of the mesh has signed the client's certificate. A proxy also reports the names in a forged certificate;
/// it compares names only after it has verified the signature.
fn is_verified(failure: &str) -> bool {
    let text = failure.replace('_', " ");
    text.is_empty() || text.split_once("verify cert failed: ").is_some_and(|(_, why)| why.starts_with("SAN match"))
}

/// Whether the built-in proxy has verified the client's certificate, and found it revoked.
fn is_revoked_in_handshake(failure: &str) -> bool {
    failure == "verify cert failed: revoked holder"
}

fn spiffe_id(common: &AccessLogCommon) -> Option<&str> {
    let names = &common.tls_properties.as_ref()?.peer_certificate_properties.as_ref()?.subject_alt_name;
    names.iter().find_map(|name| if let Some(San::Uri(uri)) = &name.san { Some(uri.as_str()) } else { None })
}

/// The holder that the subject of the client's certificate names.
fn holder(common: &AccessLogCommon) -> Option<Holder> {
    let subject = &common.tls_properties.as_ref()?.peer_certificate_properties.as_ref()?.subject;
    subject.split(',').find_map(|part| Holder::parse(part.strip_prefix("OU=")?))
}

fn rule(entry: &HttpAccessLogEntry) -> Option<&str> {
    entry.response.as_ref()?.response_headers.get(RULE_HEADER).map(String::as_str)
}

/// The access log service has names only for the standard methods.
fn request_line(entry: &HttpAccessLogEntry) -> Option<RequestLine> {
    let request = entry.request.as_ref()?;
    let method = RequestMethod::try_from(request.request_method)
        .ok()
        .filter(|method| *method != RequestMethod::MethodUnspecified);
    let path = short(request.path.split(['?', '#']).next().unwrap_or_default());
    Some(RequestLine { method: method.map_or("OTHER", |method| method.as_str_name()).to_owned(), path })
}

fn nanoseconds(seconds: i64, nanos: i32) -> Option<i64> {
    seconds.checked_mul(1_000_000_000)?.checked_add(nanos.into())
}

fn short(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_MAX)].to_owned()
}
