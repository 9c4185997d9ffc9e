//! Generates the reference of the agent's metrics, and checks it against the source and against a running server.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use regex::Regex;
use weft_testkit::{Cluster, repository};

use crate::descriptions::{self, code_list};
use crate::generated::compare;

const TABLE: &str = "controlplane/core/metrics/src/descriptions.table";

/// The folders with the code of an agent.
const SOURCES: [&str; 4] = ["api/src", "controlplane/agent", "controlplane/core/metrics", "controlplane/server/src"];

const INTRODUCTION: &str = "Agents [export these metrics](metrics.md#metrics), with the prefix `consul.` by default. Prometheus \
    sees underscores in place of dots and dashes, so `raft.peers` becomes `consul_raft_peers`. A timer counts events and \
    adds up their milliseconds; in Prometheus it is a summary with `_count` and `_sum`. Counters and timers appear after their first event.\n";

#[test]
fn the_generated_page_of_metrics_is_current() {
    let sections = descriptions::read::<4>(TABLE);
    descriptions::assert_complete(TABLE, &sections, names_in_source());

    let mut page = INTRODUCTION.to_owned();
    for section in sections {
        write!(page, "\n## {}\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n", section.title).unwrap();
        for [names, kind, labels, meaning] in section.rows {
            writeln!(page, "| {} | {kind} | {} | {meaning} |", code_list(&names), code_list(&labels)).unwrap();
        }
    }
    compare("agent-metrics.md", "Agent metrics", &page);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gauges_of_a_server_have_the_described_labels() {
    let cluster = Cluster::formed(1).await;
    let report = cluster.servers[0].get("/v1/agent/metrics").await;
    let gauges = report["Gauges"].as_array().unwrap();
    assert!(!gauges.is_empty());

    let rows = Vec::from_iter(descriptions::read::<4>(TABLE).into_iter().flat_map(|section| section.rows));
    for gauge in gauges {
        let row = rows.iter().find(|row| row[0].split(' ').any(|name| gauge["Name"] == format!("consul.{name}")));
        let [_, kind, labels, _] = row.unwrap_or_else(|| panic!("{TABLE} lacks {gauge}"));
        let found = BTreeSet::from_iter(gauge["Labels"].as_object().unwrap().keys().map(String::as_str));
        assert_eq!(kind, "gauge", "{gauge}");
        assert_eq!(found, BTreeSet::from_iter(labels.split_whitespace()), "{gauge}");
    }
}

/// Most metrics appear only in some situations, so their names come from the files that create metrics: each first
/// argument of a constructor, and each dotted name in a list of names or a line of pairs.
fn names_in_source() -> BTreeSet<String> {
    let constructor =
        Regex::new(r#"(?:Gauge::new\(|Gauge::count\(|Gauge \{\s*name:|\.counter\(|\.timer\()\s*"([^"]+)""#).unwrap();
    let listed = Regex::new(r#"(?m)(?:^ +|\[\(|, \()"([a-z_-]+\.[a-z_.]+)","#).unwrap();

    let mut names = BTreeSet::new();
    for text in SOURCES.iter().flat_map(|folder| product_code(&repository().join(folder))) {
        if constructor.is_match(&text) {
            let found = constructor.captures_iter(&text).chain(listed.captures_iter(&text));
            names.extend(found.map(|found| found[1].to_owned()));
        }
    }
    names
}

/// The Rust files at or below a path, without their tests.
fn product_code(path: &Path) -> Vec<String> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| product_code(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Vec::new();
    }

    let text = std::fs::read_to_string(path).unwrap();
    vec![text.split("\nmod tests {").next().unwrap().to_owned()]
}
