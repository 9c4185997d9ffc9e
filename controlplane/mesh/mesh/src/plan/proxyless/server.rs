//! The gRPC servers that listen in the place of a sidecar's public listeners.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use weft_model::ServiceName;
use weft_model::catalog::Proxy;
use weft_state::StateView;

use super::{ProxylessPart, other_protocol, refusal, required_extensions, restricts_tls, without_effect};
use crate::Mesh;
use crate::address::Bind;
use crate::authz::Expr;
use crate::opaque::Opaque;
use crate::plan::{Inbound, Listeners, Part, Plan, Tokens, inbound, outbound};
use crate::settings::Underscores;
use crate::text::Text;

/// The paths that no normalization changes. Those of all methods in Protobuf files are among them.
const METHOD: &str = "(?:/[A-Za-z0-9_][A-Za-z0-9_.-]*)+";

/// The gRPC server of one port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GrpcServer {
    pub service: ServiceName,
    /// The address of the sidecar's listener.
    pub address: SocketAddr,
    /// The IP addresses on which the server may listen. gRPC needs a listener resource with its exact address.
    pub ips: BTreeSet<IpAddr>,
    refuses_all: bool,
    /// The headers that an application trusts because a sidecar overwrites them. gRPC would pass on those of the caller.
    trusted_headers: Vec<String>,
}

impl GrpcServer {
    /// The condition that a call must meet besides the intentions.
    #[must_use]
    pub fn precondition(&self) -> Expr {
        if self.refuses_all {
            return Expr::Always(false);
        }
        let absent = self.trusted_headers.iter().map(|name| Expr::Not(Box::new(Expr::HeaderPresent(name.clone()))));
        Expr::All(absent.chain([Expr::Path(Text::regex(METHOD))]).collect()).for_grpc(false, &mut BTreeSet::new())
    }
}

pub(super) fn plan(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    effective: &Proxy,
    listeners: &Listeners,
) -> ProxylessPart {
    let registration = Arc::clone(&plan.registration);
    inbound::add(plan, view, &registration, effective, listeners);
    let of_part = |part: &Part| if let Part::Inbound(one) = part.inner() { Some(Arc::clone(one)) } else { None };
    let all: Vec<_> = plan.parts.iter().filter_map(of_part).collect();
    let servers = all.iter().filter_map(|inbound| server(plan, mesh, view, (effective, listeners), inbound)).collect();
    ProxylessPart::Servers { servers, cut: view.last_cut(&plan.service) }
}

/// Converts a sidecar's public listener into the settings of a proxyless gRPC server. Returns `None`, with a notice,
/// for a Unix socket.
fn server(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    (proxy, listeners): (&Proxy, &Listeners),
    inbound: &Inbound,
) -> Option<GrpcServer> {
    let about = format!("gRPC server of {}", plan.service);
    let Bind::Tcp { ip, port } = inbound.bind else {
        plan.notices.extend(refusal(&about, [("SocketPath", true)]));
        return None;
    };

    // gRPC cannot enforce these restrictions, so any of them makes the server refuse all calls.
    let config = Opaque::new(&about, [&proxy.config]);
    let has_text = |key| (key, config.text(key, &mut Vec::new()).is_some());
    let is_limit = |value: Option<u64>| value.is_some_and(|value| value > 0);
    let underscores = mesh.settings(view).value.http.underscores;
    let unsupported = [
        other_protocol(inbound.protocol),
        ("RateLimits", inbound.has_rate_limits),
        ("external authorization", inbound.has_authorizer),
        required_extensions(&listeners.extensions.inbound),
        ("builtin/property-override", listeners.extensions.patches.iter().any(|patch| !patch.is_outbound)),
        ("MaxInboundConnections", is_limit(config.number("max_inbound_connections", &mut Vec::new()))),
        ("LocalRequestTimeoutMs", is_limit(inbound.request_timeout_ms)),
        ("local_idle_timeout_ms", is_limit(inbound.limits.idle_ms)),
        ("MaxRequestHeadersKB", inbound.limits.request_headers_kb.is_some()),
        ("TLS.Incoming", restricts_tls(view.mesh().and_then(|entry| entry.tls?.incoming))),
        ("HeadersWithUnderscoresAction", underscores.is_some_and(|action| action != Underscores::Allow)),
        has_text("envoy_public_listener_json"),
        has_text("envoy_local_cluster_json"),
    ];
    let refused = refusal(&about, unsupported);
    let refuses_all = refused.is_some();
    // These settings only cause a notice. gRPC's xDS support has no field for the connection age.
    let age = "MaxConnectionAge (set the maximum connection age in the options of the gRPC server)";
    let ignored = [
        ("MutualTLSMode", inbound.is_permissive),
        ("network-intentions", !inbound.networks.is_empty()),
        (age, inbound.max_age_ms.is_some()),
    ];
    plan.notices.extend(refused.into_iter().chain(without_effect(&about, ignored)));

    // gRPC needs a listener resource with its exact address, so list every address that the server may bind.
    let mut ips = BTreeSet::from([ip]);
    if ip.is_unspecified() || config.find("bind_address").is_none() {
        ips.extend([IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)]);
        ips.extend(outbound::own_address(view, &plan.proxy).parse::<IpAddr>());
    }
    let service = plan.service.clone();
    let trusted_headers = trusted_headers(view, &plan.service);
    Some(GrpcServer { service, address: SocketAddr::new(ip, port), ips, refuses_all, trusted_headers })
}

fn trusted_headers(view: &StateView<'_>, service: &ServiceName) -> Vec<String> {
    let mut names = vec!["x-forwarded-client-cert".to_owned()];
    for provider in Tokens::of(view, service, &mut Vec::new()).0 {
        names.extend(provider.claim_headers.iter().map(|(_, header)| header.to_ascii_lowercase()));
        names.extend(provider.payload_header.map(|(header, _)| header.to_ascii_lowercase()));
    }
    names
}
