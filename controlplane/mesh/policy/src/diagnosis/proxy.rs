//! The xDS state of one proxy: its stream, its certificates, and the resources of an upstream.

use std::collections::BTreeSet;

use serde_json::Value;
use weft_state::wire::OpenEnum;

use crate::diagnosis::report::Step;
use crate::observed::proxies::{ProxyRow, ResourceRow, SyncState, UpstreamRow};

/// Whether the proxy has an xDS stream, and has accepted its resources.
#[must_use]
pub fn connection(proxy: &ProxyRow) -> Vec<Step> {
    let id = &proxy.id;
    let server = proxy.server.as_deref().unwrap_or_default();
    if proxy.state.is(SyncState::Away) {
        let advice = "Start the proxy. If it runs, its log says why it cannot reach the gRPC port of its agent.";
        return vec![Step::failed(
            "proxy-away",
            format!("Proxy {id} is registered, but not connected to any server"),
            advice,
        )];
    }
    let accepted = match proxy.state {
        OpenEnum::Known(SyncState::Refused) => Step::failed(
            "proxy-rejects",
            format!(
                "Proxy has rejected its configuration: {}",
                proxy.refusal.as_ref().map_or("the token may not read the reason", |refusal| &refusal.message)
            ),
            format!("\"weft proxy config {id} --diff\" shows what the proxy has rejected."),
        ),
        OpenEnum::Known(SyncState::Waiting) => certificate_fault("Proxy", proxy).unwrap_or_else(|| {
            Step::failed(
                "proxy-stalled",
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

/// The fault that a proxy's server has found in its certificates.
pub(super) fn certificate_fault(name: &str, proxy: &ProxyRow) -> Option<Step> {
    let message = format!("{name} waits for a certificate: {}", proxy.certificate_fault.as_ref()?);
    Some(Step::failed(
        "certificate",
        message,
        "Check the clocks of the servers, and look for errors of the CA in their logs.",
    ))
}

/// Whether the certificates in the held secrets, and those that the admin API's `/certs` shows, are valid at `now`.
/// All times are whole seconds in RFC 3339 and UTC, so they can be compared as texts.
#[must_use]
pub fn certificates(resources: &[ResourceRow], served: &Value, now: &str) -> Step {
    let is_valid = |from: Option<&str>, until: Option<&str>| from <= Some(now) && Some(now) < until;
    let mut leaves =
        served["certificates"].as_array().into_iter().flatten().filter_map(|context| context["cert_chain"].get(0));
    let has_expired = leaves.any(|leaf| !is_valid(leaf["valid_from"].as_str(), leaf["expiration_time"].as_str()));
    let mut expired = has_expired.then_some("leaf");
    for secret in resources.iter().filter(|resource| resource.r#type == "sds") {
        let name = secret.name.as_str();
        let all = secret.certificates.as_slice();
        if secret.held.is_none() {
            let advice = "The log of the proxy's server says why it cannot issue or send the certificate.";
            return Step::failed("certificate", format!("Proxy lacks the certificate {name:?}"), advice);
        }
        // A leaf comes first in its chain; of several roots, one is enough.
        let decisive = if name == "leaf" { all.get(..1).unwrap_or_default() } else { all };
        if !decisive.is_empty() && !decisive.iter().any(|one| is_valid(Some(&one.not_before), Some(&one.not_after))) {
            expired = Some(name);
        }
    }
    match expired {
        Some(name) => Step::failed(
            "certificate",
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
    Step::failed("no-upstream", format!("No listener for upstream {wanted:?}"), format!("{advice} {lists}"))
}

/// An upstream that is registered, but cannot be called.
#[must_use]
pub fn omitted(id: &str, reason: &str) -> Step {
    let advice = "Correct the upstream. \"weft datacenter list\" and \"weft peering list\" show the known datacenters and peers.";
    Step::failed("invalid-upstream", format!("Upstream {id:?} cannot be called: {reason}"), advice)
}

/// Follows the held resources of an upstream from its listener to its endpoints.
#[must_use]
pub fn resources(upstream: &UpstreamRow, resources: &[ResourceRow]) -> Vec<Step> {
    let id = &upstream.id;
    if upstream.not_requested {
        return vec![Step::note(format!("Proxy gets upstream {id:?} at the application's next connection to it"))];
    }
    let held =
        |of: &str, name: &str| resources.iter().find(|one| one.r#type == of && one.name == name && one.held.is_some());
    let lacking = |what: String| {
        Step::failed(
            "missing-resource",
            format!("Proxy lacks the {what}"),
            "\"weft proxies\" shows rejections and notices.",
        )
    };
    let mut checks = Vec::new();
    let mut clusters = BTreeSet::from_iter(upstream.cluster.iter().chain(&upstream.clusters).map(String::as_str));
    for (what, of, name) in [("Listener", "lds", Some(&upstream.listener)), ("Route", "rds", upstream.routes.as_ref())]
    {
        let Some(name) = name else { continue };
        let Some(resource) = held(of, name) else {
            checks.push(lacking(format!("{} {name}", what.to_lowercase())));
            return checks;
        };
        checks.push(Step::passed(format!("{what} for upstream {id:?} found")));
        clusters.extend(references(resource, "cds/").filter(|_| of == "rds" && upstream.clusters.is_empty()));
    }
    for name in clusters {
        let Some(cluster) = held("cds", name) else {
            checks.push(lacking(format!("cluster {name}")));
            continue;
        };
        // A cluster with failover targets has the endpoints of its members.
        let members = references(cluster, "cds/").filter_map(|member| held("cds", member)).chain([cluster]);
        let assignments =
            members.flat_map(|member| references(member, "eds/").filter_map(|name| held("eds", name)).chain([member]));
        checks.push(match assignments.filter_map(|one| one.endpoints).sum::<usize>() {
            0 => Step::failed("no-endpoint", 
                format!("No healthy endpoints for cluster {name}"),
                "The called service needs an instance whose checks pass, with a running sidecar, and healthy gateways on the way.",
            ),
            count => Step::passed(format!("Healthy endpoints for cluster {name}: {count}")),
        });
    }
    checks
}

/// The names of the resources of one type to which a resource refers.
fn references<'a>(resource: &'a ResourceRow, of: &'a str) -> impl Iterator<Item = &'a str> {
    resource.references.iter().filter_map(move |reference| reference.strip_prefix(of))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::diagnosis::report::Outcome;

    #[test]
    fn an_expired_leaf_fails_and_an_expired_root_beside_a_valid_one_does_not() {
        let until =
            |year: u32| json!({"NotBefore": "2020-01-01T00:00:00Z", "NotAfter": format!("{year}-01-01T00:00:00Z")});
        let outcome = |name: &str| {
            let secret = json!({"Type": "sds", "Name": name, "Held": "1", "Certificates": [until(2021), until(2040)]});
            certificates(&[serde_json::from_value(secret).unwrap()], &Value::Null, "2030-01-01T00:00:00Z").outcome
        };
        assert_eq!([outcome("leaf"), outcome("roots")], [Outcome::Failed, Outcome::Passed]);
    }
}
