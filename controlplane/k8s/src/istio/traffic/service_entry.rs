//! Converts a `ServiceEntry` into a destination with intentions for each host and port.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::destination_rule::adds_no_tls;
use super::egress::{self, Detour};
use super::exported_to;
use super::sidecar::{callers_that_hide, is_registry_only};
use crate::gateway_api::hostnames::intersection;
use crate::istio::accounts::Accounts;
use crate::istio::field::Field;
use crate::istio::input::{Input, text};
use crate::istio::output::{Output, label};
use crate::kubernetes::Key;

/// Entries for the same address and port share a destination, because between two a denial would win.
struct Destination<'a> {
    spec: Field<'a>,
    address: &'a str,
    port: u16,
    /// The namespaces that may connect, where `*` stands for all.
    namespaces: Vec<&'a str>,
    /// The namespaces and hosts by which Sidecars list the destination.
    names: Vec<(&'a str, &'a str)>,
}

pub(super) fn convert(input: &Input<'_>, detours: &[Detour<'_>], accounts: &Accounts<'_>, output: &mut Output) {
    detours.iter().for_each(|detour| check_entries(input, detour));

    let mut destinations = Vec::<Destination<'_>>::new();
    for spec in input.specs("ServiceEntry") {
        if spec.get("hosts").texts().iter().any(|host| is_loopback_entry(&spec, host) && is_provider(input, host)) {
            spec.source.skip_as_needless("sidecars call an authorization service in their pod by its address");
            continue;
        }

        if output.static_entries.contains(&spec.source.key) {
            continue;
        }

        let read = read(input, &spec);
        let has_detour = read.iter().any(|new| detours.iter().any(|detour| detour.host == new.address));
        if allows_any_host(input) && !has_detour && spec.source.root().is_converted() {
            spec.source.mark_needless("both meshes allow calls to outside hosts by default");
            continue;
        }

        for new in read {
            match destinations.iter_mut().find(|known| known.address == new.address && known.port == new.port) {
                Some(known) => {
                    known.namespaces.extend(new.namespaces);
                    known.names.extend(new.names);
                }
                None => destinations.push(new),
            }
        }
    }

    let mut linked = BTreeMap::<&str, BTreeSet<String>>::new();
    for destination in destinations {
        let detour =
            detours.iter().find(|detour| detour.host == destination.address && detour.port == destination.port);
        let blocked = callers_that_hide(input, accounts, &|limit| {
            !destination.names.iter().any(|(namespace, host)| limit.includes(namespace, host, destination.port))
        });
        match (print(&destination, detour, &blocked, &input.options.weft_namespace, output), detour) {
            (Ok(name), Some(detour)) => {
                linked.entry(&detour.gateway).or_default().insert(name);
            }
            (Ok(_), None) => {}
            (Err(why), _) => destination.spec.get("hosts").report(&why),
        }
    }
    for (gateway, names) in linked {
        egress::print(input, gateway, &names, output);
    }
}

/// Whether a ServiceEntry resolves a host to the caller's own pod.
pub(in crate::istio) fn is_loopback_entry(spec: &Field<'_>, host: &str) -> bool {
    let has_host = spec.view("hosts").as_array().is_some_and(|hosts| hosts.iter().any(|own| own == host));
    has_host && *spec.view("endpoints") == json!([{"address": "127.0.0.1"}])
}

fn is_provider(input: &Input<'_>, host: &str) -> bool {
    let mut settings = input
        .mesh
        .extension_providers
        .iter()
        .flat_map(|provider| [&provider["envoyExtAuthzGrpc"], &provider["envoyExtAuthzHttp"]]);
    settings.any(|settings| text(&settings["service"]).rsplit('/').next() == Some(host))
}

/// Whether the input shows that no sidecar is limited to the hosts that Istio knows.
fn allows_any_host(input: &Input<'_>) -> bool {
    let is_open = |sidecar: &Field<'_>| !is_registry_only(input, sidecar);
    input.mesh.is_known && !input.mesh.is_registry_only && input.specs("Sidecar").iter().all(is_open)
}

/// Reports a detour unless one destination has all its calls. Any other would bypass the gateway.
fn check_entries(input: &Input<'_>, detour: &Detour<'_>) {
    let mut has_entry = false;
    let mut has_bypass = false;
    for spec in input.specs("ServiceEntry") {
        if !spec.get("ports").items().iter().any(|port| port.get("number").port() == Some(detour.port)) {
            continue;
        }
        for host in spec.get("hosts").texts() {
            let is_same = host == detour.host && !spec.get("addresses").is_set();
            has_entry |= is_same;
            has_bypass |= !is_same && intersection(detour.host, host) == Some(host);
        }
    }

    if !has_entry || has_bypass {
        let port = detour.port;
        detour
            .spec
            .get("hosts")
            .report(&format!("expected a ServiceEntry for exactly this host and port {port}, without addresses"));
    }
}

fn read<'a>(input: &Input<'_>, spec: &Field<'a>) -> Vec<Destination<'a>> {
    if spec.get("location").text().is_some_and(|location| location != "MESH_EXTERNAL") {
        spec.refuse("only MESH_EXTERNAL is converted: join the machines to the mesh instead");
        return Vec::new();
    }

    let mut addresses = spec.get("hosts").texts();
    for host in &addresses {
        check_direct(input, spec, host);
    }
    let networks = spec.get("addresses").texts();
    match spec.get("resolution").text().unwrap_or("NONE") {
        "STATIC" if is_only_endpoint(spec, &networks) => addresses = networks,
        "DNS" if networks.is_empty() && is_only_endpoint(spec, &addresses) => {}
        "NONE" | "DNS" | "DNS_ROUND_ROBIN" | "DYNAMIC_DNS" if networks.is_empty() => {}
        "NONE" => addresses = networks,
        _ => spec.get("resolution").report("weft cannot give an outside host other addresses than DNS does"),
    }

    let mut ports = Vec::new();
    for port in spec.get("ports").items() {
        port.get("name").text();
        if port.get("protocol").text().is_some_and(|protocol| protocol.eq_ignore_ascii_case("UDP")) {
            port.skip();
            port.note("UDP bypasses the proxies of both meshes");
            continue;
        }
        let number = port.get("number").port();
        if port.get("targetPort").port().is_some_and(|target| Some(target) != number) {
            port.get("targetPort").report("a sidecar connects to the port that the application dials");
        }
        ports.extend(number);
    }
    if spec.get("ports").items().is_empty() || addresses.is_empty() {
        spec.report("expected hosts and ports");
    }

    let mut namespaces = exported_to(spec).unwrap_or_else(|| vec!["*"]);
    if !spec.source.root().is_converted() {
        spec.report("connections to these hosts and ports are denied");
        namespaces.clear();
    }

    let mut destinations = Vec::new();
    for address in addresses {
        let mut hosts = spec.get("hosts").texts();
        if hosts.contains(&address) {
            hosts = vec![address];
        }
        let names: Vec<_> = hosts.into_iter().map(|host| (spec.namespace(), host)).collect();
        for &port in &ports {
            destinations.push(Destination {
                spec: spec.clone(),
                address,
                port,
                namespaces: namespaces.clone(),
                names: names.clone(),
            });
        }
    }
    destinations
}

/// Whether an entry's only endpoint is the address that callers dial, so that Istio redirects nothing.
fn is_only_endpoint(spec: &Field<'_>, dialed: &[&str]) -> bool {
    let [address] = dialed else { return false };
    let is_same = *spec.view("endpoints") == json!([{"address": address.trim_end_matches("/32")}]);
    if is_same {
        spec.get("endpoints").skip();
    }
    is_same
}

/// Reports a host whose calls Istio may encrypt, or send through an egress gateway. A direct call would bypass that.
fn check_direct(input: &Input<'_>, spec: &Field<'_>, host: &str) {
    for other in [input.specs("VirtualService"), input.specs("DestinationRule")].concat() {
        let mut hosts = other.get("hosts").texts();
        hosts.extend(other.get("host").text());
        let gateways = other.get("gateways").texts();

        let is_for_sidecars = gateways.is_empty() || gateways.contains(&"mesh");
        if !is_for_sidecars
            || !hosts.iter().any(|name| intersection(&name.to_lowercase(), &host.to_lowercase()).is_some())
        {
            continue;
        }

        let is_kept = if other.source.kind == "DestinationRule" {
            adds_no_tls(&other)
        } else {
            only_tunes(&other, host) || (egress::is_route(input, &other) && other.is_converted())
        };
        if !is_kept {
            let source = other.source;
            spec.get("hosts").report(&format!("the {} {} for {host} is not converted", source.kind, source.key));
        }
    }
}

/// Whether a VirtualService passes all requests for a host on unchanged, with a timeout or retries.
fn only_tunes(spec: &Field<'_>, host: &str) -> bool {
    let only_tunes = |rule: &Value| {
        let mut names = rule.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        let destination = json!({"host": host});
        let is_direct = |item: &Value| item["destination"] == destination && item["headers"].is_null();
        names.all(|name| ["name", "route", "timeout", "retries"].contains(&name))
            && rule["route"].as_array().is_some_and(|items| items.iter().all(is_direct))
    };
    let has_other_rules = !spec.view("tcp").is_null() || !spec.view("tls").is_null();
    !has_other_rules && spec.view("http").as_array().is_some_and(|rules| rules.iter().all(only_tunes))
}

/// Returns the destination's name.
fn print(
    destination: &Destination<'_>,
    detour: Option<&Detour<'_>>,
    blocked: &BTreeSet<&Key>,
    weft_namespace: &str,
    output: &mut Output,
) -> Result<String, String> {
    let Destination { address, port, namespaces, .. } = destination;
    let key = Key::new(weft_namespace, &label(&format!("egress-{address}-{port}")));
    let defaults = json!({"destination": {"addresses": [address], "port": port, "direct": detour.is_none()}});
    output.add_entry(Kind::ServiceDefaults, &key, defaults)?;

    let action = if namespaces.contains(&"*") { "allow" } else { "deny" };
    let mut sources = vec![json!({"name": "*", "namespace": "*", "action": action})];
    for namespace in namespaces {
        let source = json!({"name": "*", "namespace": namespace, "action": "allow"});
        if !sources.contains(&source) {
            sources.push(source);
        }
    }
    for caller in
        blocked.iter().filter(|caller| namespaces.iter().any(|name| *name == "*" || *name == caller.namespace))
    {
        sources.push(json!({"name": caller.name, "namespace": caller.namespace, "action": "deny"}));
    }
    output.add_entry(Kind::ServiceIntentions, &key, json!({"destination": {"name": key.name}, "sources": sources}))
}
