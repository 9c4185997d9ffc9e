//! The xDS state of one proxy: its stream, its certificates, and the resources of an upstream.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_state::wire::OpenEnum;

use crate::diagnosis::report::{Cause, Step};
use crate::observed::proxies::{ProxyRow, ResourceRow, SyncState, UpstreamRow};

/// Whether the proxy has an xDS stream, and has accepted its resources.
#[must_use]
pub fn connection(proxy: &ProxyRow) -> Vec<Step> {
    let id = &proxy.id;
    let server = proxy.server.as_deref().unwrap_or_default();
    if proxy.revoked {
        return vec![revoked(&format!("Proxy {id}"))];
    }
    if proxy.state.is(SyncState::Away) {
        let advice = "Start the proxy. If it runs, its log says why it cannot reach the gRPC port of its agent.";
        return vec![Step::failed(
            Cause::ProxyAway,
            format!("Proxy {id} is registered, but not connected to any server"),
            advice,
        )];
    }

    let accepted = match proxy.state {
        OpenEnum::Known(SyncState::Refused) => {
            let why = proxy.refusal.as_ref().map_or("the token may not read the reason", |refusal| &refusal.message);
            let advice = format!("\"weft proxy config {id} --diff\" shows what the proxy has rejected.");
            Step::failed(Cause::ProxyRejects, format!("Proxy has rejected its configuration: {why}"), advice)
        }
        OpenEnum::Known(SyncState::Waiting) => certificate_fault("Proxy", proxy).unwrap_or_else(|| {
            Step::failed(
                Cause::ProxyStalled,
                "Proxy has not acknowledged its newest configuration".to_owned(),
                "Run this command again. If the state stays, the proxy's process is suspended or overloaded.",
            )
        }),
        OpenEnum::Known(SyncState::InStep | SyncState::Away) | OpenEnum::Unknown(_) => {
            Step::passed("Proxy has 0 rejected configurations".to_owned())
        }
    };

    vec![Step::passed(format!("Proxy {id} is connected to the server {server}")), accepted]
}

/// A proxy whose own certificate is revoked.
pub(super) fn revoked(name: &str) -> Step {
    let advice =
        "Restart it with a new token, or deregister it. \"weft connect ca revocations\" lists the revoked tokens.";
    Step::failed(
        Cause::Revoked,
        format!("{name} has a revoked certificate, because its token was deleted or revoked"),
        advice,
    )
}

/// The fault that a proxy's server has found in its certificates.
pub(super) fn certificate_fault(name: &str, proxy: &ProxyRow) -> Option<Step> {
    let message = format!("{name} waits for a certificate: {}", proxy.certificate_fault.as_ref()?);
    Some(Step::failed(
        Cause::Certificate,
        message,
        "Check the clocks of the servers, and look for errors of the CA in their logs.",
    ))
}

/// Checks that a proxy has acknowledged all its SDS secrets (`held`), and that their certificates are valid at `now`,
/// as well as the leaves in `served`, the response of its admin API's `/certs`. All times are whole seconds in RFC 3339
/// and UTC, so they can be compared as strings.
#[must_use]
pub fn certificates(resources: &[ResourceRow], served: &Value, now: &str) -> Step {
    let is_valid = |from: Option<&str>, until: Option<&str>| from <= Some(now) && Some(now) < until;

    // The certificates that the proxy itself says it uses.
    let mut leaves =
        served["certificates"].as_array().into_iter().flatten().filter_map(|context| context["cert_chain"].get(0));
    let has_expired = leaves.any(|leaf| !is_valid(leaf["valid_from"].as_str(), leaf["expiration_time"].as_str()));
    let mut invalid_name = has_expired.then_some("leaf");

    // The certificates that its server has sent.
    for secret in resources.iter().filter(|resource| resource.r#type == "sds") {
        let name = secret.name.as_str();
        let certificates = secret.certificates.as_slice();
        if secret.held.is_none() {
            let advice = "The log of the proxy's server says why it cannot issue or send the certificate.";
            return Step::failed(Cause::Certificate, format!("Proxy lacks the certificate {name:?}"), advice);
        }

        // A leaf comes first in its chain; of several roots, one is enough.
        let decisive = if name == "leaf" { certificates.get(..1).unwrap_or_default() } else { certificates };
        if !decisive.is_empty()
            && !decisive.iter().any(|certificate| is_valid(Some(&certificate.not_before), Some(&certificate.not_after)))
        {
            invalid_name = Some(name);
        }
    }

    match invalid_name {
        Some(name) => Step::failed(
            Cause::Certificate,
            format!("Certificate {name:?} is not valid at {now}"),
            "Compare the clocks of this machine and of the servers, and look for errors of the CA in the servers' logs.",
        ),
        None => Step::passed("Certificates are valid".to_owned()),
    }
}

/// An upstream that the proxy does not have.
#[must_use]
pub fn no_upstream(proxy: &ProxyRow, wanted: &str) -> Step {
    let advice = match proxy.kind.as_ref() {
        "mesh-gateway" => {
            "A mesh gateway forwards to the mesh services of its datacenter, and to the gateways of others."
        }
        "api-gateway" | "ingress-gateway" | "terminating-gateway" => {
            "Add the service to the config entry or the routes of the gateway."
        }
        _ => "A sidecar needs the upstream in its registration, a transparent proxy an intention that allows the call.",
    };
    let lists = "\"weft troubleshoot upstreams\" lists the upstreams, and \"weft lint\" invalid ones.";
    Step::failed(Cause::NoUpstream, format!("No listener for upstream {wanted:?}"), format!("{advice} {lists}"))
}

/// An upstream that is registered, but cannot be called.
#[must_use]
pub fn omitted(id: &str, reason: &str) -> Step {
    let advice = "Correct the upstream. \"weft datacenter list\" and \"weft peering list\" show the known datacenters and peers.";
    Step::failed(Cause::InvalidUpstream, format!("Upstream {id:?} cannot be called: {reason}"), advice)
}

/// Checks that a proxy has acknowledged the xDS resources of an upstream: its listener, routes, clusters and endpoints.
/// It stops at a missing listener or route. An on-demand upstream that the proxy has not requested yet gets only a
/// note.
#[must_use]
pub fn resources(upstream: &UpstreamRow, resources: &[ResourceRow]) -> Vec<Step> {
    let id = &upstream.id;
    if upstream.not_requested {
        return vec![Step::note(format!("Proxy gets upstream {id:?} at the application's next connection to it"))];
    }

    let listener = &upstream.listener;
    if held(resources, "lds", listener).is_none() {
        return vec![missing("listener", listener)];
    }
    let mut steps = vec![Step::passed(format!("Listener for upstream {id:?} found"))];

    let mut clusters = BTreeSet::from_iter(upstream.cluster.iter().chain(&upstream.clusters).map(String::as_str));
    if let Some(name) = &upstream.routes {
        let Some(routes) = held(resources, "rds", name) else {
            steps.push(missing("route", name));
            return steps;
        };
        steps.push(Step::passed(format!("Route for upstream {id:?} found")));

        // An upstream that lists its clusters shares the routes with others, whose clusters do not matter here.
        if upstream.clusters.is_empty() {
            clusters.extend(references(routes, "cds/"));
        }
    }

    steps.extend(clusters.into_iter().map(|name| check_cluster(resources, name)));
    steps
}

/// Checks that a proxy holds a cluster with healthy endpoints.
fn check_cluster(resources: &[ResourceRow], name: &str) -> Step {
    let Some(cluster) = held(resources, "cds", name) else { return missing("cluster", name) };

    // A cluster with failover targets has the endpoints of its members.
    let members = references(cluster, "cds/").filter_map(|member| held(resources, "cds", member));
    let mut count = 0;
    for member in members.chain([cluster]) {
        let assignments = references(member, "eds/").filter_map(|name| held(resources, "eds", name));
        count += assignments.chain([member]).filter_map(|resource| resource.endpoints).sum::<usize>();
    }

    if count == 0 {
        let advice = "The called service needs an instance whose checks pass, with a running sidecar, and healthy \
                      gateways on the way.";
        return Step::failed(Cause::NoEndpoint, format!("No healthy endpoints for cluster {name}"), advice);
    }
    Step::passed(format!("Healthy endpoints for cluster {name}: {count}"))
}

/// The resource with this type and name, if the proxy has acknowledged a version of it.
fn held<'a>(resources: &'a [ResourceRow], xds_type: &str, name: &str) -> Option<&'a ResourceRow> {
    resources.iter().find(|resource| resource.r#type == xds_type && resource.name == name && resource.held.is_some())
}

fn missing(what: &str, name: &str) -> Step {
    Step::failed(
        Cause::MissingResource,
        format!("Proxy lacks the {what} {name}"),
        "\"weft proxies\" shows rejections and notices.",
    )
}

/// The names of the resources of one type to which a resource refers.
fn references<'a>(resource: &'a ResourceRow, of: &'a str) -> impl Iterator<Item = &'a str> {
    resource.references.iter().filter_map(move |reference| reference.strip_prefix(of))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::diagnosis::report::StepStatus;

    #[test]
    fn an_expired_leaf_fails_and_an_expired_root_beside_a_valid_one_does_not() {
        let until =
            |year: u32| json!({"NotBefore": "2020-01-01T00:00:00Z", "NotAfter": format!("{year}-01-01T00:00:00Z")});
        let outcome = |name: &str| {
            let secret = json!({"Type": "sds", "Name": name, "Held": "1", "Certificates": [until(2021), until(2040)]});
            certificates(&[serde_json::from_value(secret).unwrap()], &Value::Null, "2030-01-01T00:00:00Z").outcome
        };
        assert_eq!([outcome("leaf"), outcome("roots")], [StepStatus::Failed, StepStatus::Passed]);
    }
}
