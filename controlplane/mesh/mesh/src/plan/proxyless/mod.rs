//! The plan of a gRPC program that takes the place of its sidecar: what gRPC's libraries can do of the sidecar's plan.
//!
//! The libraries ignore most fields that they do not support. So if a setting restricts calls and gRPC cannot enforce it,
//! the plan refuses the calls that it covers.

mod client;
mod routes;
mod server;

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_model::config_entry::{Protocol, TlsDirection};
use weft_state::StateView;

use super::filters::Filters;
use super::{AggregateCluster, Cluster, ClusterId, ListenerForm, Part, Plan, RouteTable, sidecar};
use crate::routing::Balance;
use crate::settings::{TlsRules, TlsVersion};
use crate::{Mesh, Notice, effective, no_effect};

pub use server::GrpcServer;

/// A part that only gRPC programs have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProxylessPart {
    /// The servers that the program may run, and the log index of the last cut of their connections.
    Servers {
        servers: Vec<GrpcServer>,
        cut: u64,
    },
    /// The upstream that a program dials as `xds:///NAME`, with its routes.
    Target(Arc<RouteTable>),
    Cluster(Arc<Cluster>),
    /// A target with failover, and the load balancing of its first member.
    Aggregate(Arc<AggregateCluster>, Balance),
    Endpoints {
        id: ClusterId,
        /// Whether the cluster balances by a hash.
        is_ring: bool,
    },
    /// The endpoints of a cluster that gRPC cannot call.
    NoEndpoints(ClusterId),
}

impl From<ProxylessPart> for Part {
    fn from(part: ProxylessPart) -> Self {
        Self::Proxyless(Arc::new(part))
    }
}

/// The name of a setting, and whether it is in use.
type Setting = (&'static str, bool);

/// Plans a gRPC program. Until the end, `plan` collects the parts of the sidecar.
pub(super) fn whole(mut plan: Plan, mesh: &Mesh, view: &StateView<'_>) -> Option<Plan> {
    let service = Arc::clone(&plan.registration);
    let about = format!("proxy {}", service.id);
    no_effect::proxy(&about, service.proxy.as_ref()?, &mut plan.notices);
    let effective = effective::proxy(view, &service);
    let listeners = sidecar::listeners(&mut plan, mesh, view, &effective, ListenerForm::Proxyless);

    let mut parts = BTreeSet::from([Part::Roots, server::plan(&mut plan, mesh, view, &effective, &listeners).into()]);
    for upstream in &effective.upstreams {
        parts.extend(client::plan(&mut plan, mesh, view, upstream, &listeners));
    }

    let is_optional =
        |filters: &Filters| !filters.logs.is_empty() || filters.http.iter().any(|filter| !filter.is_required);
    let ignored = [
        ("Expose", effective.expose.checks || !effective.expose.paths.is_empty()),
        ("EnvoyExtensions", is_optional(&listeners.extensions.inbound) || is_optional(&listeners.extensions.outbound)),
    ];
    plan.notices.extend(without_effect(&about, ignored));
    Some(Plan { parts, ..plan })
}

/// A notice that names the settings for which calls are refused; `None` if none of them is in use.
fn refusal(about: &str, settings: impl IntoIterator<Item = Setting>) -> Option<Notice> {
    let names = in_use(settings)?;
    Some(Notice::new(about, format!("gRPC without a sidecar does not support {names}; the calls are refused")))
}

fn without_effect(about: &str, settings: impl IntoIterator<Item = Setting>) -> Option<Notice> {
    Some(Notice::new(about, format!("gRPC without a sidecar ignores {}", in_use(settings)?)))
}

fn in_use(settings: impl IntoIterator<Item = Setting>) -> Option<String> {
    let names: Vec<_> = settings.into_iter().filter_map(|(name, is_used)| is_used.then_some(name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// With other protocols, sidecars do not negotiate HTTP/2, which gRPC demands.
fn other_protocol(protocol: Protocol) -> Setting {
    ("a Protocol other than grpc or http2", !matches!(protocol, Protocol::Grpc | Protocol::Http2))
}

fn required_extensions(filters: &Filters) -> Setting {
    let has_required = filters.http.iter().any(|filter| filter.is_required);
    ("required EnvoyExtensions", has_required || !filters.of_connections(Protocol::Grpc).is_empty())
}

/// Whether the `mesh` entry forbids something that gRPC negotiates: TLS 1.2 and 1.3, with the library's cipher suites.
fn restricts_tls(direction: Option<TlsDirection>) -> bool {
    direction.is_some_and(|tls| {
        let max = TlsRules::read(Some(&tls), "", &mut Vec::new()).max;
        tls.tls_min_version == "TLSv1_3" || max < TlsVersion::V1_3 || !tls.cipher_suites.is_empty()
    })
}
