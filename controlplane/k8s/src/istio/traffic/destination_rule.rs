//! Converts a `DestinationRule`: load balancing into a resolver, and limits into the defaults of each caller.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use super::{Gateway, exported_to};
use crate::istio::field::Field;
use crate::istio::input::Input;
use crate::istio::output::{Output, check, remove_empty};
use crate::kubernetes::api::Service;
use crate::kubernetes::{Key, Labels};

pub(super) fn convert(input: &Input<'_>, gateways: &[Gateway], output: &mut Output) {
    for spec in input.specs("DestinationRule") {
        for subset in spec.get("subsets").items() {
            subset.get("name").text();
            subset.get("labels").labels();
            check_tls(&subset.get("trafficPolicy").get("tls"));
        }

        let policy = spec.get("trafficPolicy");
        check_tls(&policy.get("tls"));
        let mut resolver = resolver(&policy.get("loadBalancer"));
        let mut upstream = upstream(&policy);
        remove_empty(&mut resolver);
        remove_empty(&mut upstream);

        // Subsets matter only to the routes that name them.
        let callers = callers(input, gateways, &spec);
        let host = spec.get("host");
        if resolver.is_null() && upstream.is_null() && host.text().is_some() {
            continue;
        }
        let Some(service) = input.require_host(&host) else { continue };
        if !resolver.is_null() && (exported_to(&spec).is_some() || spec.get("workloadSelector").is_set()) {
            policy.get("loadBalancer").report("load balancing applies to all callers");
        }

        for account in accounts(input, service, &host) {
            let results =
                [add_resolver(account, &resolver, output), add_upstream(account, &upstream, &callers, output)];
            for why in results.into_iter().filter_map(Result::err) {
                policy.report(&why);
            }
        }
    }
}

/// The labels of a subset. Rules in the Service's namespace take precedence. `None` if the labels may be misspelled.
pub(super) fn subset_labels(input: &Input<'_>, service: &Service, name: &str) -> Option<Labels> {
    let mut rules = input.specs("DestinationRule");
    rules.retain(|spec| input.host(&spec.get("host")).is_some_and(|host| host.key() == service.key()));

    let own = rules.iter().filter(|spec| spec.namespace() == service.namespace());
    let mut subsets = own.chain(&rules).flat_map(|spec| spec.get("subsets").items());
    let subset = subsets.find(|subset| subset.get("name").text() == Some(name))?;
    subset.is_understood_except(&[&subset.get("trafficPolicy")]).then(|| subset.get("labels").labels())
}

fn check_tls(tls: &Field<'_>) {
    match tls.get("mode").text() {
        None | Some("ISTIO_MUTUAL") => {}
        Some("DISABLE") => tls.note("weft uses mutual TLS whenever the called pod has a proxy"),
        Some(_) => tls.refuse("sidecars do not originate TLS: use a TerminatingGateway or a BackendTLSPolicy"),
    }
}

/// The accounts of a Service's pods, to which weft attaches the settings.
fn accounts<'a>(input: &'a Input<'_>, service: &Service, host: &Field<'_>) -> Vec<&'a Key> {
    let mut accounts = Vec::new();
    for (account, workloads) in input.accounts() {
        if !workloads.iter().any(|workload| workload.is_behind(service)) {
            continue;
        }
        if workloads.iter().any(|workload| !workload.is_behind(service) && !workload.ports.is_empty()) {
            host.note(&format!("the traffic policy also applies to the other pods of the account {account}"));
        }
        accounts.push(account);
    }

    if accounts.is_empty() {
        host.report("the input has no meshed workload behind this Service");
    }
    accounts
}

/// The identities whose calls a rule governs.
fn callers<'a>(input: &'a Input<'_>, gateways: &'a [Gateway], spec: &Field<'_>) -> Vec<&'a Key> {
    let selector = spec.get("workloadSelector").get("matchLabels").labels();
    let is_shared = spec.namespace() == input.options.root_namespace
        || input.host(&spec.get("host")).is_some_and(|service| service.namespace() == spec.namespace());
    let exported = exported_to(spec);
    let namespaces = if is_shared && selector.is_empty() { exported } else { Some(vec![spec.namespace()]) };

    let mut candidates = input.accounts();
    candidates.extend(gateways.iter().map(|gateway| (&gateway.key, Vec::from_iter(&gateway.pods))));
    candidates.retain(|_, workloads| {
        workloads.iter().any(|workload| {
            let namespace = workload.account.namespace.as_str();
            workload.has_labels(&selector) && namespaces.as_ref().is_none_or(|names| names.contains(&namespace))
        })
    });
    candidates.into_keys().collect()
}

fn add_resolver(account: &Key, resolver: &Value, output: &mut Output) -> Result<(), String> {
    if resolver.is_null() {
        return Ok(());
    }
    check(Kind::ServiceResolver, account, resolver)?;

    let spec = output.shared(Kind::ServiceResolver, account);
    if !spec.is_null() && *spec != *resolver {
        return Err(format!("another DestinationRule sets the load balancing of the account {account}"));
    }
    spec.clone_from(resolver);
    Ok(())
}

fn add_upstream(account: &Key, upstream: &Value, callers: &[&Key], output: &mut Output) -> Result<(), String> {
    if upstream.is_null() {
        return Ok(());
    }
    let mut named = upstream.clone();
    named["name"] = json!(account.name);
    named["namespace"] = json!(account.namespace);
    check(Kind::ServiceDefaults, account, &json!({"upstreamConfig": {"overrides": [named]}}))?;

    let mut result = Ok(());
    for caller in callers {
        let list = &mut output.shared(Kind::ServiceDefaults, caller)["upstreamConfig"]["overrides"];
        let Some(overrides) = list.as_array_mut() else {
            *list = json!([named]);
            continue;
        };
        match overrides.iter().find(|other| other["name"] == named["name"] && other["namespace"] == named["namespace"])
        {
            Some(other) if *other == named => {}
            Some(_) => result = Err(format!("another DestinationRule sets the limits for the account {account}")),
            None => overrides.push(named.clone()),
        }
    }
    result
}

fn resolver(given: &Field<'_>) -> Value {
    let mut balancer = consistent_hash(&given.get("consistentHash"));
    match given.get("simple").text() {
        None | Some("UNSPECIFIED") => {}
        Some("LEAST_REQUEST" | "LEAST_CONN") => balancer["policy"] = "least_request".into(),
        Some("ROUND_ROBIN") => balancer["policy"] = "round_robin".into(),
        Some("RANDOM") => balancer["policy"] = "random".into(),
        Some(_) => given.get("simple").refuse("expected LEAST_REQUEST, ROUND_ROBIN or RANDOM"),
    }

    let warmup = given.get("warmup");
    let window = warmup.get("duration").duration_text().or(given.get("warmupDurationSecs").duration_text());
    balancer["slowStart"] = json!({"window": window, "minPercent": warmup.get("minimumPercent").percent()});

    let locality = given.get("localityLbSetting");
    if locality.get("enabled").flag() != Some(false) {
        locality.refuse_if_set("weft does not know the zones of pods");
    }
    json!({"loadBalancer": balancer})
}

fn consistent_hash(given: &Field<'_>) -> Value {
    if !given.is_set() {
        return Value::Null;
    }

    let cookie = given.get("httpCookie");
    let hashed = if let Some(name) = given.get("httpHeaderName").text() {
        json!({"field": "header", "fieldValue": name})
    } else if let Some(name) = given.get("httpQueryParameterName").text() {
        json!({"field": "query_parameter", "fieldValue": name})
    } else if let Some(name) = cookie.get("name").text() {
        let mut config = json!({"path": cookie.get("path").text()});
        match cookie.get("ttl").duration_text().as_deref() {
            Some("0s") => config["session"] = true.into(),
            ttl => config["ttl"] = ttl.into(),
        }
        json!({"field": "cookie", "fieldValue": name, "cookieConfig": config})
    } else {
        json!({"sourceIP": given.get("useSourceIp").flag()})
    };

    let maglev = given.get("maglev");
    maglev.get("tableSize").refuse_if_set("the size of the table is fixed");
    let ring_size = given.get("ringHash").get("minimumRingSize").number().or(given.get("minimumRingSize").number());
    let policy = if maglev.is_set() { "maglev" } else { "ring_hash" };
    json!({"policy": policy, "hashPolicies": [hashed], "ringHashConfig": {"minimumRingSize": ring_size}})
}

fn upstream(policy: &Field<'_>) -> Value {
    let tcp = policy.get("connectionPool").get("tcp");
    let http = policy.get("connectionPool").get("http");
    let keepalive = tcp.get("tcpKeepalive");
    json!({
        "connectTimeoutMs": tcp.get("connectTimeout").duration().map(|timeout| timeout.as_millis() as u64),
        "limits": {
            "maxConnections": tcp.get("maxConnections").number(),
            "maxPendingRequests": http.get("http1MaxPendingRequests").number(),
            "maxConcurrentRequests": http.get("http2MaxRequests").number(),
        },
        "pool": {
            "idleTimeout": http.get("idleTimeout").duration_text(),
            "maxRequests": http.get("maxRequestsPerConnection").number(),
            "keepalive": {
                "time": keepalive.get("time").duration_text(),
                "interval": keepalive.get("interval").duration_text(),
                "probes": keepalive.get("probes").number(),
            },
        },
        "passiveHealthCheck": outlier_detection(&policy.get("outlierDetection")),
    })
}

fn outlier_detection(given: &Field<'_>) -> Value {
    if !given.is_set() {
        return Value::Null;
    }

    let failures = given.get("consecutive5xxErrors").number();
    json!({
        "maxFailures": failures,
        "enforcingConsecutive5xx": if failures == Some(0) { 0 } else { 100 },
        "gatewayFailures": given.get("consecutiveGatewayErrors").number(),
        "interval": given.get("interval").duration_text(),
        "baseEjectionTime": given.get("baseEjectionTime").duration_text(),
        "maxEjectionPercent": given.get("maxEjectionPercent").number().unwrap_or(10),
    })
}
