//! Compares the stored fields of config entries with their feature levels. An older server drops a field that it does
//! not know, so a new field must not be written before all servers have a new level.
#![allow(clippy::unwrap_used)]

use weft_model::config_entry::{ConfigEntry, KINDS};
use weft_model::discovery_chain::digest;
use weft_model::txn::{ConfigOp, TxnOp};
use weft_model::{Command, feature};

use super::fields::TABLE;

const KNOWN_LEVEL: u32 = 6;

/// For each kind, a digest of the fields that servers of [`KNOWN_LEVEL`] can read. These digests never change.
const KNOWN: &str = "service-defaults:41f65f8c proxy-defaults:2009f481 service-intentions:90741db2 mesh:c48c525f \
    service-router:4e2bb616 service-splitter:6379c263 service-resolver:259d8c4c \
    ingress-gateway:642c09fe terminating-gateway:c8733aa0 api-gateway:4d8b048a http-route:b5edb355 \
    tcp-route:b4a17dca inline-certificate:98510046 file-system-certificate:98510046 \
    exported-services:1e14b91c jwt-provider:dcc0e03e invariant:009cf8b3";

/// Fields with their kind, their path in `fields.table`, their level, and an entry that needs the level only for the
/// field. Each field above [`KNOWN_LEVEL`] has a row.
const LEVELS: &[(&str, &str, u32, &str)] = &[
    ("service-router", "Routes.Match.HTTP.Percent", 3, r#"{"Routes": [{"Match": {"HTTP": {"Percent": 5}}}]}"#),
    ("service-defaults", "TransparentProxy.TPROXY", 4, r#"{"TransparentProxy": {"TPROXY": true}}"#),
    ("service-defaults", "MaxRequestHeadersKB", 11, r#"{"MaxRequestHeadersKB": 96}"#),
    ("service-defaults", "UpstreamConfig.Overrides.Peer", 11, r#"{"UpstreamConfig": {"Overrides": [{"Peer": "a"}]}}"#),
    ("service-defaults", "UpstreamConfig.Defaults.Peer", 11, r#"{"UpstreamConfig": {"Defaults": {"Peer": "a"}}}"#),
    ("api-gateway", "Listeners.MaxRequestHeadersKB", 11, r#"{"Listeners": [{"MaxRequestHeadersKB": 96}]}"#),
    ("service-resolver", "a negative timeout", 11, r#"{"RequestTimeout": "-1s"}"#),
    ("service-router", "a negative timeout", 11, r#"{"Routes": [{"Destination": {"IdleTimeout": "-1s"}}]}"#),
    ("service-resolver", "Backends", 11, r#"{"Backends": [{}]}"#),
    ("service-resolver", "Ports", 11, r#"{"Ports": [{"Port": 80}]}"#),
    ("service-router", "Routes.CORS", 11, r#"{"Routes": [{"CORS": {}}]}"#),
    ("service-router", "Routes.Redirect.Headers", 11, r#"{"Routes": [{"Redirect": {"Headers": {"a": "b"}}}]}"#),
    ("grant", "Name", 11, "{}"),
    ("grant", "From", 11, "{}"),
    ("grant", "To", 11, "{}"),
    ("grant", "Permissions", 11, "{}"),
    ("grant", "Until", 11, "{}"),
    ("grant", "Reason", 11, "{}"),
    ("grant", "Meta", 11, "{}"),
    ("invariant", "ExceptGrants", 11, r#"{"ExceptGrants": true}"#),
    ("tcp-route", "Services.Weight", 11, r#"{"Services": [{"Weight": 1}]}"#),
    ("api-gateway", "Listeners.TLS.ServerName", 11, r#"{"Listeners": [{"TLS": {"ServerName": "a"}}]}"#),
    (
        "api-gateway",
        "Listeners.TLS.ClientCACertificates",
        11,
        r#"{"Listeners": [{"TLS": {"ClientCACertificates": "a"}}]}"#,
    ),
    ("api-gateway", "TLSBackends", 11, r#"{"TLSBackends": [{}]}"#),
    ("canary", "Name", 11, "{}"),
    ("canary", "Meta", 11, "{}"),
    ("canary", "Progress", 11, "{}"),
    // Only servers write it.
    ("canary", "Promotions", 11, "{}"),
    ("canary", "From", 11, "{}"),
    ("canary", "To", 11, "{}"),
    ("canary", "Release", 11, "{}"),
    ("canary", "Mirror", 11, "{}"),
    ("canary", "Header", 11, "{}"),
    ("canary", "Steps", 11, "{}"),
    ("canary", "Interval", 11, "{}"),
    ("canary", "Deadline", 11, "{}"),
    ("canary", "MinRequests", 11, "{}"),
    ("canary", "Percentile", 11, "{}"),
    ("canary", "MaxErrorRate", 11, "{}"),
    ("canary", "MaxErrorIncrease", 11, "{}"),
    ("canary", "MaxClientErrorIncrease", 11, "{}"),
    ("canary", "MaxLatency", 11, "{}"),
    ("canary", "MaxLatencyRatio", 11, "{}"),
    ("mesh", "ConsulDefaults", 11, r#"{"ConsulDefaults": true}"#),
    ("mesh", "HTTP.AllowLongResponses", 12, r#"{"HTTP": {"AllowLongResponses": false}}"#),
    ("mesh", "Outside", 12, r#"{"Outside": "allow"}"#),
    ("service-defaults", "Outside", 12, r#"{"Outside": "deny"}"#),
    ("service-defaults", "Destination.Ports", 12, r#"{"Destination": {"Ports": [1]}}"#),
    ("service-defaults", "Destination.Direct", 12, r#"{"Destination": {"Direct": true}}"#),
    ("service-splitter", "Connections", 13, r#"{"Connections": true}"#),
    ("api-gateway", "Listeners.SourceRanges", 13, r#"{"Listeners": [{"SourceRanges": {}}]}"#),
    ("api-gateway", "Listeners.GRPCWeb", 13, r#"{"Listeners": [{"GRPCWeb": true}]}"#),
    ("ingress-gateway", "Listeners.SourceRanges", 13, r#"{"Listeners": [{"SourceRanges": {}}]}"#),
    ("ingress-gateway", "Listeners.GRPCWeb", 13, r#"{"Listeners": [{"GRPCWeb": true}]}"#),
    ("http-route", "Rules.Filters.SourceRanges", 13, r#"{"Rules": [{"Filters": {"SourceRanges": {}}}]}"#),
    (
        "http-route",
        "Rules.Services.Filters.SourceRanges",
        13,
        r#"{"Rules": [{"Services": [{"Filters": {"SourceRanges": {}}}]}]}"#,
    ),
    ("http-route", "Rules.Filters.MaxRequestBodyBytes", 13, r#"{"Rules": [{"Filters": {"MaxRequestBodyBytes": 1}}]}"#),
    (
        "http-route",
        "Rules.Services.Filters.MaxRequestBodyBytes",
        13,
        r#"{"Rules": [{"Services": [{"Filters": {"MaxRequestBodyBytes": 1}}]}]}"#,
    ),
    ("http-route", "Rules.ExtAuthz", 14, r#"{"Rules": [{"ExtAuthz": {}}]}"#),
    ("http-route", "Rules.RateLimit", 14, r#"{"Rules": [{"RateLimit": {}}]}"#),
    ("api-gateway", "TLSBackends.InsecureSkipVerify", 14, r#"{"TLSBackends": [{"InsecureSkipVerify": true}]}"#),
    ("api-gateway", "Listeners.TLS.ClientVerifyDepth", 14, r#"{"Listeners": [{"TLS": {"ClientVerifyDepth": 1}}]}"#),
    ("service-router", "Routes.Redirect.RegexRewrite", 14, r#"{"Routes": [{"Redirect": {"RegexRewrite": {}}}]}"#),
    ("http-route", "Rules.Filters.Fault", 13, r#"{"Rules": [{"Filters": {"Fault": {}}}]}"#),
    ("http-route", "Rules.Services.Filters.Fault", 13, r#"{"Rules": [{"Services": [{"Filters": {"Fault": {}}}]}]}"#),
    ("network-intentions", "Name", 13, "{}"),
    ("network-intentions", "Meta", 13, "{}"),
    ("network-intentions", "Sources", 13, "{}"),
    ("invariant", "Never.ExceptNetworks", 13, r#"{"Never": [{"ExceptNetworks": ["::/0"]}]}"#),
    ("invariant", "Always.ExceptNetworks", 13, r#"{"Always": [{"ExceptNetworks": ["::/0"]}]}"#),
    ("cluster-defaults", "Name", 13, "{}"),
    ("cluster-defaults", "Meta", 13, "{}"),
    ("cluster-defaults", "Settings", 13, "{}"),
    ("cluster-defaults", "a setting of 0.4", 13, r#"{"Settings": {"connect_retries": true}}"#),
    ("cluster-defaults", "a setting of 0.5", 14, r#"{"Settings": {"AdaptiveResilience": false}}"#),
    ("service-defaults", "LastResort", 14, r#"{"LastResort": false}"#),
    ("service-defaults", "Interchangeable", 14, r#"{"Interchangeable": true}"#),
    ("service-intentions", "a JWT without sources", 14, r#"{"JWT": {"Providers": [{"Name": "a"}]}}"#),
    ("service-intentions", "Observing", 14, r#"{"Observing": true, "Sources": [{"Name": "a", "Action": "allow"}]}"#),
    ("network-intentions", "this machine", 14, r#"{"Sources": [{"Network": "this-machine"}]}"#),
    ("http-route", "a rule without matches", 11, r#"{"Rules": [{}]}"#),
];

#[test]
fn every_field_is_known_to_all_servers_or_has_a_new_level() {
    for kind in KINDS.iter().map(|row| row.name) {
        let covers = |block: &str, path: &str| format!("{path}.").starts_with(&format!("{block}."));
        let is_new = |path: &str| LEVELS.iter().any(|row| row.0 == kind && covers(row.1, path) && row.2 > KNOWN_LEVEL);
        let mut paths: Vec<_> =
            TABLE[kind].iter().map(|(path, _)| path.as_str()).filter(|path| !is_new(path)).collect();
        paths.sort_unstable();
        assert!(
            paths.is_empty() || KNOWN.contains(&format!("{kind}:{}", digest(&paths.join(" ")))),
            "a new field of {kind} needs a level above {KNOWN_LEVEL}: in FEATURES, in the kind's `level`, and in LEVELS"
        );
    }
}

#[test]
fn a_field_waits_for_its_level() {
    for (kind, path, level, text) in LEVELS {
        let mut document: serde_json::Value = serde_json::from_str(text).unwrap();
        (document["Kind"], document["Name"]) = ((*kind).into(), "api".into());
        let entry = Box::new(ConfigEntry::decode(document).unwrap());
        let in_txn = Command::Txn(vec![TxnOp::Config(ConfigOp::Set { entry: entry.clone(), cas: None })]);
        let alone = Command::ConfigUpsert { entry, cas: None };
        assert!(feature::missing(&alone, *level).is_none(), "{kind} {path} needs more than level {level}");
        for command in [alone, in_txn] {
            assert!(feature::missing(&command, level - 1).is_some(), "{kind} {path} is written below level {level}");
        }
    }
}
