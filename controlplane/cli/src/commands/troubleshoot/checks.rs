//! The checks of `weft troubleshoot proxy`: pure functions of the API's answers.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;
use weft_api::host::SyncState;
use weft_api::verdicts::Health;
use weft_api::wire::access_logs::{RefusalCountRow, RefusalsAnswer};
use weft_api::wire::edges::EdgeRow;
use weft_api::wire::explain::{ExplanationRow, LegRow, TargetRow};
use weft_api::wire::proxies::{ProxyRow, ResourceRow, UpstreamRow};
use weft_mesh::explain::Outage;
use weft_model::ServiceName;
use weft_model::intention::Action;
use weft_state::wire::OpenEnum;

use crate::commands::explain;
use crate::output::{or_empty, printable};
use crate::{figures, labels};

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check {
    pub(super) outcome: Outcome,
    message: String,
    /// What to do about a failed check.
    advice: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Passed,
    Failed,
    /// A fact that may explain a failed call.
    Note,
}

impl Check {
    fn passed(message: String) -> Self {
        Self { outcome: Outcome::Passed, message, advice: None }
    }

    fn failed(message: String, advice: impl Into<String>) -> Self {
        Self { outcome: Outcome::Failed, message, advice: Some(advice.into()) }
    }

    pub(super) fn note(message: String) -> Self {
        Self { outcome: Outcome::Note, message, advice: None }
    }

    pub(super) fn lines(&self) -> String {
        let mark = match self.outcome {
            Outcome::Passed => '✓',
            Outcome::Failed => '✕',
            Outcome::Note => '!',
        };
        let advice = self.advice.as_deref().map(|advice| format!("  {}\n", printable(advice))).unwrap_or_default();
        format!("{mark} {}\n{advice}", printable(self.message.trim_end()))
    }
}

/// Whether the proxy has an xDS stream, and has accepted its resources.
pub(super) fn connection(proxy: &ProxyRow) -> Vec<Check> {
    let (id, server) = (&proxy.id, or_empty(proxy.server.as_ref()));
    if proxy.state.is(SyncState::Away) {
        let advice = "Start the proxy. If it runs, its log says why it cannot reach the gRPC port of its agent.";
        return vec![Check::failed(format!("Proxy {id} is registered, but not connected to any server"), advice)];
    }
    let accepted = match proxy.state {
        OpenEnum::Known(SyncState::Refused) => Check::failed(
            format!(
                "Proxy has rejected its configuration: {}",
                proxy.refusal.as_ref().map_or("the token may not read the reason", |refusal| &refusal.message)
            ),
            format!("\"weft proxy config {id} --diff\" shows what the proxy has rejected."),
        ),
        OpenEnum::Known(SyncState::Waiting) => Check::failed(
            "Proxy has not acknowledged its newest configuration".to_owned(),
            "Run this command again. If the state stays, the proxy's process is suspended or overloaded.",
        ),
        OpenEnum::Known(SyncState::InStep | SyncState::Away) | OpenEnum::Unknown(_) => {
            Check::passed("Proxy has 0 rejected configurations".to_owned())
        }
    };
    vec![Check::passed(format!("Proxy {id} is connected to the server {server}")), accepted]
}

/// Whether the certificates in the held secrets, and those that the admin API's `/certs` shows, are valid at `now`.
/// All times are whole seconds in RFC 3339 and UTC, so they can be compared as texts.
pub(super) fn certificates(resources: &[ResourceRow], served: &Value, now: &str) -> Check {
    let is_valid = |from: Option<&str>, until: Option<&str>| from <= Some(now) && Some(now) < until;
    let mut leaves =
        served["certificates"].as_array().into_iter().flatten().filter_map(|context| context["cert_chain"].get(0));
    let has_expired = leaves.any(|leaf| !is_valid(leaf["valid_from"].as_str(), leaf["expiration_time"].as_str()));
    let mut expired = has_expired.then_some("leaf");
    for secret in resources.iter().filter(|resource| resource.r#type == "sds") {
        let (name, all) = (secret.name.as_str(), secret.certificates.as_slice());
        if secret.held.is_none() {
            let advice = "The log of the proxy's server says why it cannot issue or send the certificate.";
            return Check::failed(format!("Proxy lacks the certificate {name:?}"), advice);
        }
        // A leaf comes first in its chain; of several roots, one is enough.
        let decisive = if name == "leaf" { all.get(..1).unwrap_or_default() } else { all };
        if !decisive.is_empty() && !decisive.iter().any(|one| is_valid(Some(&one.not_before), Some(&one.not_after))) {
            expired = Some(name);
        }
    }
    match expired {
        Some(name) => Check::failed(
            format!("Certificate {name:?} is not valid at {now}"),
            "Compare the clocks of this machine and of the servers, and look for errors of the CA in the servers' logs.",
        ),
        None => Check::passed("Certificates are valid".to_owned()),
    }
}

pub(super) fn no_upstream(proxy: &ProxyRow, wanted: &str) -> Check {
    let advice = match proxy.kind.as_ref() {
        "mesh-gateway" => {
            "A mesh gateway forwards to the mesh services of its datacenter, and to the gateways of others."
        }
        "api-gateway" | "ingress-gateway" | "terminating-gateway" => {
            "Add the service to the config entry or the routes of the gateway."
        }
        _ => {
            "Add the upstream to the sidecar's registration; a transparent proxy needs an intention that allows the call."
        }
    };
    let lists = "\"weft troubleshoot upstreams\" lists the upstreams, and \"weft lint\" invalid ones.";
    Check::failed(format!("No listener for upstream {wanted:?}"), format!("{advice} {lists}"))
}

/// An upstream that is registered, but cannot be called.
pub(super) fn omitted(id: &str, reason: &str) -> Check {
    let advice = "Correct the upstream. \"weft datacenter list\" and \"weft peering list\" show the known datacenters and peers.";
    Check::failed(format!("Upstream {id:?} cannot be called: {reason}"), advice)
}

/// Follows the held resources of an upstream from its listener to its endpoints.
pub(super) fn resources(upstream: &UpstreamRow, resources: &[ResourceRow]) -> Vec<Check> {
    let id = &upstream.id;
    if upstream.not_requested {
        return vec![Check::note(format!("Proxy gets upstream {id:?} at the application's next connection to it"))];
    }
    let held =
        |of: &str, name: &str| resources.iter().find(|one| one.r#type == of && one.name == name && one.held.is_some());
    let lacking = |what: String| {
        Check::failed(format!("Proxy lacks the {what}"), "\"weft proxies\" shows rejections and notices.")
    };
    let (mut checks, mut clusters) =
        (Vec::new(), BTreeSet::from_iter(upstream.cluster.iter().chain(&upstream.clusters).map(String::as_str)));
    for (what, of, name) in [("Listener", "lds", Some(&upstream.listener)), ("Route", "rds", upstream.routes.as_ref())]
    {
        let Some(name) = name else { continue };
        let Some(resource) = held(of, name) else {
            checks.push(lacking(format!("{} {name}", what.to_lowercase())));
            return checks;
        };
        checks.push(Check::passed(format!("{what} for upstream {id:?} found")));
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
            0 => Check::failed(
                format!("No healthy endpoints for cluster {name}"),
                "The called service needs an instance whose checks pass, with a running sidecar, and healthy gateways on the way.",
            ),
            count => Check::passed(format!("Healthy endpoints for cluster {name}: {count}")),
        });
    }
    checks
}

/// The names of the resources of one type to which a resource refers.
fn references<'a>(resource: &'a ResourceRow, of: &'a str) -> impl Iterator<Item = &'a str> {
    resource.references.iter().filter_map(move |reference| reference.strip_prefix(of))
}

/// Judges the answer of `/v1/weft/explain`: the instances of each target, and the intentions.
pub(super) fn call(from: &str, to: &str, explanation: &ExplanationRow) -> Vec<Check> {
    let legs = || explain::legs(explanation);
    let mut checks: Vec<Check> = Vec::new();
    for check in legs().flat_map(receiver) {
        if checks.iter().all(|known| known.message != check.message) {
            checks.push(check);
        }
    }
    let fault = &explanation.fault;
    if !fault.is_empty() {
        checks.push(Check::failed(format!("Calls to {to} have no route: {fault}"), "Correct the config entries."));
    }
    let (decision, command) = (explanation.decision.as_ref(), format!("\"weft explain {from} {to}\""));
    let mut refusals: Vec<_> = legs()
        .filter_map(|leg| {
            let rule = leg.decision.as_ref().filter(|rule| rule.action.is(Action::Deny))?;
            Some((leg.receiver().and_then(|(_, target)| target.service.as_ref()).map(ServiceName::as_str), rule))
        })
        .collect();
    refusals.dedup();
    if refusals.is_empty() {
        refusals.extend(decision.filter(|rule| rule.action.is(Action::Deny)).map(|rule| (Some(to), rule)));
    }
    for (service, rule) in &refusals {
        let route = if *service == Some(to) { String::new() } else { format!(", which gets its calls for {to}") };
        let advice = match *service {
            None => "Ask with a token that may read the service.".to_owned(),
            Some(service) if rule.text.contains("HTTP protocol") => {
                format!("The intention has permissions: give {service} an HTTP protocol, or the intention an action.")
            }
            Some(service) => {
                format!(
                    "{command} lists the rules, and \"weft intention create --replace {from} {service}\" allows the calls."
                )
            }
        };
        let service = service.unwrap_or("a service that the token may not read");
        checks.push(Check::failed(format!("{from} may not call {service}{route}, by {}", explain::name(rule)), advice));
    }
    let is_new = |reason: &str| legs().filter_map(|leg| leg.outage.as_ref()).all(|outage| outage.reason != reason);
    if let Some(reason) = explanation.fails.as_ref().filter(|_| fault.is_empty()) {
        let check = Check::failed(format!("Calls to {to} fail: {reason}"), format!("{command} shows their route."));
        checks.extend(is_new(reason).then_some(check));
    } else if let Some(reason) = &explanation.unknown {
        checks.extend(
            is_new(reason).then(|| Check::note(format!("Whether {from} may call {to} is not known: {reason}"))),
        );
    } else if let Some(decision) = decision.filter(|rule| rule.action.is(Action::Allow)) {
        checks.push(Check::passed(format!("{from} may call {to}, by {}", explain::name(decision))));
    } else if refusals.is_empty() {
        checks.push(Check::note(format!("Whether {from} may call {to} depends on the request: see {command}")));
    }
    checks
}

/// Checks the way to the target that gets the calls of a route, and its instances.
fn receiver(leg: &LegRow) -> Vec<Check> {
    let Some((_, target)) = leg.receiver() else { return Vec::new() };
    let name = explain::placed(target);
    if let Some(Outage { reason, advice }) = &leg.outage {
        return vec![Check::failed(format!("Calls to {name} fail: {reason}"), advice)];
    }
    // Of a datacenter that has not answered, only the last copy is known.
    if target.datacenter.is_some() && leg.in_force.is_none() {
        let (healthy, all) = (or_empty(target.healthy), or_empty(target.instances));
        return vec![Check::note(format!(
            "{healthy} of {all} endpoints of {name} are passing in the copy of this datacenter"
        ))];
    }
    let gateways = target.mesh_gateway_mode.as_ref().filter(|mode| *mode != "none");
    let gateways =
        gateways.map(|mode| Check::passed(format!("Mesh gateways to {name} are healthy, in the mode {mode}")));
    let lagging = leg.in_force.as_ref().filter(|proxies| proxies.enforcing < proxies.total).map(|proxies| {
        Check::note(format!(
            "Only {} of {} proxies of {name} are connected and have its intentions",
            proxies.enforcing, proxies.total
        ))
    });
    [gateways, instances(leg, target), lagging].into_iter().flatten().collect()
}

fn instances(leg: &LegRow, target: &TargetRow) -> Option<Check> {
    let (service, healthy, all) = (target.service.as_ref()?, target.healthy?, target.instances?);
    if let Some(peer) = &target.peer {
        return Some(Check::passed(format!("Peer {peer} exports {service}, and has reported a healthy instance")));
    }
    let name = match target.service_subset.as_str() {
        "" => explain::placed(target),
        subset => format!("subset {subset} of {}", explain::placed(target)),
    };
    if let Some(behind) = leg.terminated {
        let counted = format!("{} of {} instances of {name} are passing", behind.healthy, behind.all);
        return Some(Check::passed(format!("{counted}, behind {healthy} of {all} terminating gateways")));
    }
    let counted = format!("{healthy} of {all} instances of {name} are passing");
    Some(match (healthy, all) {
        (_, 0) => Check::failed(
            format!("No instance of {name} is registered with a sidecar"),
            "Register the service with connect { sidecar_service {} }.",
        ),
        (0, _) => {
            Check::failed(counted, format!("/v1/health/connect/{service} shows the output of the failed checks."))
        }
        _ => Check::passed(counted),
    })
}

/// Whether calls can end at a service in this datacenter or peer; both are empty for the caller's own.
pub(super) fn leads_to(explanation: &ExplanationRow, service: &ServiceName, datacenter: &str, peer: &str) -> bool {
    explain::legs(explanation).flat_map(|leg| &leg.targets).any(|target| {
        target.service.as_ref() == Some(service)
            && or_empty(target.datacenter.as_ref()) == datacenter
            && or_empty(target.peer.as_ref()) == peer
    })
}

/// Judges an edge of the last minute. `None` if it has had no call.
pub(super) fn last_calls(EdgeRow { from, to, datacenter, peer, calls, .. }: &EdgeRow) -> Option<Check> {
    let name = labels::placed(to.as_str(), Some(datacenter), Some(peer));
    let message = format!("{} of the calls to {name} in the last minute have failed", figures::errors(&calls.figures));
    let at_peer =
        format!("\"weft explain PEER/{from} {to}\" at the peer, with its name for this cluster, shows the rest.");
    let advice = match (datacenter.as_str(), peer.as_str()) {
        ("", "") => {
            format!("Check that {to} listens on its registered port. \"weft tap {to}\" shows its HTTP responses.")
        }
        (_, "") => format!(
            "Check that the WAN addresses of {datacenter} can be reached, and that {to} listens on its registered port. \
             \"weft tap {to} --datacenter {datacenter}\" shows the requests that arrive."
        ),
        _ => format!("Check that the mesh gateways of the peer can be reached. {at_peer}"),
    };
    let (refused, all) = (calls.figures.client_errors, calls.figures.requests);
    Some(match calls.state() {
        Health::Unknown => return None,
        Health::Failing => Check::failed(message, advice),
        Health::Healthy | Health::Degraded if refused > 0 && !peer.is_empty() => Check {
            advice: Some(format!("Its intentions refuse with 403. {at_peer}")),
            ..Check::note(format!(
                "{name} has answered {refused} of {all} requests in the last minute with a status of 4xx"
            ))
        },
        Health::Healthy | Health::Degraded => Check::passed(message),
    })
}

/// The newest of the refusals in the answer of `/v1/weft/refusals` that `is_wanted` selects.
pub(super) fn last_refusal(refusals: &RefusalsAnswer, is_wanted: impl Fn(&RefusalCountRow) -> bool) -> Option<Check> {
    let pairs = refusals.pairs.iter().chain(&refusals.outgoing).filter(|pair| pair.peer.is_none() && is_wanted(pair));
    let RefusalCountRow { last, rule, .. } = pairs.max_by_key(|pair| &pair.last)?;
    Some(Check::note(format!("The last refused call was at {last}, by the rule {rule}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::parse_value;

    #[test]
    fn calls_that_fail_are_a_fault_although_all_resources_are_there() {
        let outcome = |rate: Value| Some(last_calls(&parse_value(&json!({"ErrorRate": rate})).unwrap())?.outcome);
        assert_eq!(
            [json!(0.5), json!(0.0), Value::Null].map(outcome),
            [Some(Outcome::Failed), Some(Outcome::Passed), None]
        );
    }

    #[test]
    fn the_advice_names_the_service_that_refuses() {
        let leg = |service: &str, action: &str| {
            let targets = json!([{"Service": service, "Healthy": 1, "Instances": 1}]);
            json!({"Targets": targets, "Decision": {"Action": action, "By": "default-policy"}})
        };
        let split = json!({"Decision": null, "Routes": [{"Legs": [leg("api", "allow"), leg("api-v2", "deny")]}]});
        let text: String = call("web", "api", &parse_value(&split).unwrap()).iter().map(Check::lines).collect();
        assert!(text.contains("✕ web may not call api-v2, which gets its calls for api"), "{text}");
        assert!(text.contains("create --replace web api-v2\""), "{text}");
    }

    #[test]
    fn an_expired_leaf_fails_and_an_expired_root_beside_a_valid_one_does_not() {
        let until =
            |year: u32| json!({"NotBefore": "2020-01-01T00:00:00Z", "NotAfter": format!("{year}-01-01T00:00:00Z")});
        let outcome = |name: &str| {
            let secret = json!({"Type": "sds", "Name": name, "Held": "1", "Certificates": [until(2021), until(2040)]});
            certificates(&[parse_value(&secret).unwrap()], &Value::Null, "2030-01-01T00:00:00Z").outcome
        };
        assert_eq!([outcome("leaf"), outcome("roots")], [Outcome::Failed, Outcome::Passed]);
    }
}
