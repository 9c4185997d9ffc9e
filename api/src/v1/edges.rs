//! `/v1/weft/edges`: who has called whom in the last hour, how fast, and how often it failed.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use weft_mesh::calls::Rulings;
use weft_model::acl::{AccessLevel, NamedResource, Permission};
use weft_model::catalog::ServiceKind;
use weft_model::intention::Action;
use weft_model::{GoDuration, ServiceName};
use weft_state::StateView;

use crate::access::{self, AclFilter};
use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::{EdgePoint, EdgeQuery, EdgeSummary, Figures, ObservedEdge, ObservedService};
use crate::verdicts::unused;
use crate::wire::edges::{CalledRow, EdgeRow, EdgesAnswer};
use crate::wire::rfc3339;

const WINDOW_MIN: Duration = Duration::from_secs(10);
const WINDOW_USUAL: Duration = Duration::from_secs(300);
/// All that the servers keep.
pub(super) const WINDOW_MAX: Duration = Duration::from_secs(3600);

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PointRow {
    time: String,
    #[serde(flatten)]
    figures: Option<Figures>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gap: bool,
}

/// Returns the sums of each edge and of each service in a window.
pub(crate) async fn summary(call: Call) -> Outcome {
    let query = query(&call, WINDOW_USUAL)?;
    let summary = call.host.server()?.edges.summary(query.clone()).await;
    let state = call.host.store.current();
    let view = StateView::new(&state);
    let mesh_gateways = view.instances_of(ServiceKind::MeshGateway);
    let mut judge = Judge {
        rulings: Rulings::new(&call.host.mesh, &view),
        mesh_gateways: mesh_gateways.iter().map(|gateway| &gateway.service.value.name).collect(),
        filter: call.acl_filter(&state)?,
    };
    let unused = unused::intentions(&view, (&query, &summary), weft_clock::now(), &|need| judge.filter.allows(need));
    let EdgeSummary { since, servers, omitted, edges, services, total } = summary;
    Ok(Answer::json(EdgesAnswer {
        window: query.window.as_millis(),
        since: rfc3339(since),
        servers,
        omitted,
        edges: edges.into_iter().map(|edge| judge.row(edge)).collect(),
        services: services.into_iter().map(called).collect(),
        total: total.into(),
        unused_not_known: unused.as_ref().err().map(|reason| (*reason).to_owned()),
        unused: Some(unused.unwrap_or_default()),
    }))
}

fn called(ObservedService { name, figures, trend, reporting, reporting_since }: ObservedService) -> CalledRow {
    CalledRow { name, calls: figures.into(), trend, reporting, reporting_since: reporting_since.map(rfc3339) }
}

/// Returns the sum of the selected edges for each step of a window.
pub(crate) async fn history(call: Call) -> Outcome {
    let query = query(&call, WINDOW_MAX)?;
    let history = call.host.server()?.edges.history(query).await;
    let row = |EdgePoint { time, figures }| PointRow { time: rfc3339(time), gap: figures.is_none(), figures };
    let points: Vec<_> = history.points.into_iter().map(row).collect();
    Ok(Answer::json(json!({ "Step": history.step.as_secs() * 1000, "Servers": history.servers, "Points": points })))
}

pub(super) fn query(call: &Call, usual: Duration) -> Result<EdgeQuery, ApiError> {
    let name = |parameter| Some(call.query.text(parameter)).filter(|name| !name.is_empty()).map(ServiceName::from);
    let (service, from, to) = (name("service"), name("from"), name("to"));
    let state = call.host.store.current();
    let filter = call.acl_filter(&state)?;
    let all = Permission::Prefix(NamedResource::Service, String::new(), AccessLevel::Read);
    // The other servers add up the edges, so they get the names that the token may read.
    let readable = (!filter.allows(&all)).then(|| {
        let view = StateView::new(&state);
        let registered = view.registered_services().map(|service| service.proxy_identity().unwrap_or(&service.name));
        let names: BTreeSet<_> = registered.chain([&service, &from, &to].into_iter().flatten()).collect();
        names.into_iter().filter(|name| filter.shows(&access::service(name, AccessLevel::Read))).cloned().collect()
    });
    Ok(EdgeQuery { window: window(call.query.text("window"), usual)?, service, from, to, readable })
}

fn window(text: &str, usual: Duration) -> Result<Duration, ApiError> {
    if text.is_empty() {
        return Ok(usual);
    }
    let window = GoDuration::parse(text).ok().map(|window| window.0);
    window.filter(|window| (WINDOW_MIN..=WINDOW_MAX).contains(window)).ok_or_else(|| {
        ApiError::bad_request(format!("window {text:?} is invalid: expected a duration from 10s to 1h, such as 5m"))
    })
}

/// Finds the rule that decides about an edge now.
struct Judge<'a> {
    rulings: Rulings<'a>,
    mesh_gateways: BTreeSet<&'a ServiceName>,
    filter: AclFilter<'a>,
}

impl Judge<'_> {
    fn row(&mut self, edge: ObservedEdge) -> EdgeRow {
        let (allowed, rule) = self.decision(&edge).unzip();
        let ObservedEdge { from, to, datacenter, peer, figures, last_call, last_heard } = edge;
        let (last_call, last_heard) = (last_call.map(rfc3339), rfc3339(last_heard));
        let allowed_by = rule.filter(|_| allowed == Some(true));
        EdgeRow { from, to, datacenter, peer, calls: figures.into(), last_call, last_heard, allowed, allowed_by }
    }

    /// Whether at least some requests are allowed, and by which rule. `None` if the token may not read the intentions,
    /// or if they do not decide: a peer has its own, and a mesh gateway forwards the connections of others.
    fn decision(&mut self, edge: &ObservedEdge) -> Option<(bool, String)> {
        let may_read = self.filter.allows(&Permission::Intention(edge.to.to_string(), AccessLevel::Read));
        if !may_read || !edge.peer.is_empty() || self.mesh_gateways.contains(&edge.from) {
            return None;
        }
        let ruling = self.rulings.of(&edge.from, &edge.to);
        let rule = ruling.intention.map_or("default policy".to_owned(), |(from, to)| format!("{from} → {to}"));
        Some((ruling.action != Some(Action::Deny), rule))
    }
}
