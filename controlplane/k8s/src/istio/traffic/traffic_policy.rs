//! Reads the `trafficPolicy` of a DestinationRule, or that of one port.

use serde_json::{Value, json};
use weft_model::config_entry::Kind;

use crate::istio::field::Field;
use crate::istio::output::{check, remove_empty};
use crate::kubernetes::Key;

/// With more instances ejected, weft by default calls all of them again. Istio does not.
const EJECTED_PERCENT_MAX: u64 = 70;

/// A part is null if the policy does not set it.
#[derive(PartialEq)]
pub(super) struct Settings {
    /// The spec of the called account's resolver.
    pub(super) resolver: Value,
    /// An override in the defaults of a caller, without its name.
    pub(super) upstream: Value,
}

impl Settings {
    pub(super) fn read(policy: &Field<'_>) -> Self {
        let mut resolver = resolver(&policy.get("loadBalancer"));
        resolver["loadBalancer"]["panicThreshold"] = panic_threshold(&policy.get("outlierDetection")).into();
        let mut upstream = upstream(policy);
        remove_empty(&mut resolver);
        remove_empty(&mut upstream);

        let key = Key::new(policy.namespace(), "account");
        if !resolver.is_null()
            && let Err(why) = check(Kind::ServiceResolver, &key, &resolver)
        {
            policy.report(&why);
            resolver = Value::Null;
        }
        if !upstream.is_null() {
            policy
                .note("the limits apply to the callers in the input: copy them to the ServiceDefaults of new callers");
            if let Err(why) = check(Kind::ServiceDefaults, &key, &json!({"upstreamConfig": {"defaults": upstream}})) {
                policy.report(&why);
                upstream = Value::Null;
            }
        }

        let settings = Self { resolver, upstream };
        for (field, why) in unsupported(policy).iter().filter(|(field, _)| field.is_set()) {
            field.skip();
            if settings.is_set() {
                field.narrow(&format!("only the other settings apply: {why}"));
            } else {
                field.report(why);
            }
        }
        settings
    }

    pub(super) fn is_set(&self) -> bool {
        !self.resolver.is_null() || !self.upstream.is_null()
    }
}

/// The fields that weft has no setting for, and that restrict no caller.
fn unsupported<'a>(policy: &Field<'a>) -> Vec<(Field<'a>, &'static str)> {
    let tcp = policy.get("connectionPool").get("tcp");
    let detection = policy.get("outlierDetection");
    let mut fields = vec![
        (tcp.get("idleTimeout"), "a caller has no idle timeout for TCP connections to one service"),
        (tcp.get("maxConnectionDuration"), "set maxConnectionAge in the called account's ServiceDefaults"),
        (detection.get("splitExternalLocalOriginErrors"), "weft counts failed connections and responses together"),
        (detection.get("consecutiveLocalOriginFailures"), "weft counts failed connections and responses together"),
    ];

    let locality = policy.get("loadBalancer").get("localityLbSetting");
    if locality.get("enabled").flag() != Some(false) {
        fields.push((locality, "weft does not know the zones of pods"));
    }
    fields
}

fn panic_threshold(detection: &Field<'_>) -> Option<u64> {
    let ejects_most = detection.get("maxEjectionPercent").number() > Some(EJECTED_PERCENT_MAX);
    detection.get("minHealthPercent").number().or(ejects_most.then_some(0))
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
    let upgrade = http.get("h2UpgradePolicy");
    if upgrade.text() == Some("UPGRADE") {
        upgrade.note("for HTTP/2 between sidecars, set http2BetweenSidecars in the called account's ServiceDefaults");
    }
    if http.get("useClientProtocol").flag() == Some(true) {
        http.get("useClientProtocol").narrow("a port has one HTTP version: for HTTP/2, set appProtocol on its Service");
    }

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
        "retryBudget": retry_budget(&policy.get("retryBudget"), &http.get("maxRetries")),
        "passiveHealthCheck": outlier_detection(&policy.get("outlierDetection")),
    })
}

/// A fixed number of concurrent retries is a budget without a share.
fn retry_budget(budget: &Field<'_>, fixed: &Field<'_>) -> Value {
    let fixed = fixed.number().filter(|count| *count > 0);
    if budget.is_set() {
        let least = budget.get("minRetryConcurrency").number().unwrap_or(3);
        return json!({"percent": budget.get("percent").percent(), "minConcurrency": least});
    }
    fixed.map_or(Value::Null, |count| json!({"percent": 0, "minConcurrency": count}))
}

fn outlier_detection(given: &Field<'_>) -> Value {
    if !given.is_set() {
        return Value::Null;
    }

    let gateway_failures = given.get("consecutiveGatewayErrors").number().or(given.get("consecutiveErrors").number());
    let failures = given.get("consecutive5xxErrors").number();
    json!({
        "maxFailures": failures,
        "enforcingConsecutive5xx": if failures == Some(0) { 0 } else { 100 },
        "gatewayFailures": gateway_failures,
        "interval": given.get("interval").duration_text(),
        "baseEjectionTime": given.get("baseEjectionTime").duration_text(),
        "maxEjectionPercent": given.get("maxEjectionPercent").number().filter(|percent| *percent > 0).unwrap_or(10),
    })
}
