#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use regex::Regex;

use super::*;
use crate::address::NetAddr;
use crate::config::Endpoint;

fn listener(stat_prefix: &str, is_http: bool) -> ListenerName {
    ListenerName {
        address: NetAddr::Ip("0.0.0.0:21000".parse().unwrap()),
        stat_prefix: stat_prefix.to_owned(),
        is_http,
    }
}

fn text(stats: &Stats, filter: &str) -> String {
    stats.metrics(&Server::default()).filtered(&Regex::new(filter).unwrap()).text()
}

#[test]
fn statistics_have_envoys_names() {
    let stats = Stats::default();
    stats.control_plane(true);
    stats.update(Kind::Listener, true);
    let calls = stats.cluster("api");
    calls.connected(true);
    calls.answered(204);
    let address = |port: u16| NetAddr::Ip(([10, 0, 0, 1], port).into());
    let until = Instant::now() + Duration::from_secs(60);
    [1, 9].iter().for_each(|gone| calls.record_ejection(&address(*gone), until));
    calls.members(&[1, 2, 3].map(|port| Endpoint {
        hash_key: None,
        path: None,
        host: None,
        address: address(port),
        weight: 1,
        priority: 0,
        is_healthy: true,
    }));
    calls.happened(UpstreamEvent::Retry);
    assert_eq!(
        text(&stats, r"^cluster\.api\.(upstream_rq_(total|2xx|retry)|membership_.*)$|rejected|connected_state"),
        "cluster.api.membership_healthy: 2\ncluster.api.membership_total: 3\ncluster.api.upstream_rq_2xx: 1\n\
         cluster.api.upstream_rq_retry: 1\ncluster.api.upstream_rq_total: 1\n\
         cluster_manager.cds.update_rejected: 0\ncontrol_plane.connected_state: 1\n\
         listener_manager.lds.update_rejected: 1\n"
    );
    stats.keep(|_| false);
    assert_eq!(text(&stats, "api"), "");
}

#[test]
fn gauges_count_open_connections_and_active_requests() {
    let stats = Stats::default();
    let calls = stats.cluster("api");
    let connection = calls.connection();
    let request = calls.request();
    drop(request);
    let active = "upstream_.._active";
    assert_eq!(text(&stats, active), "cluster.api.upstream_cx_active: 1\ncluster.api.upstream_rq_active: 0\n");
    drop(connection);
    assert_eq!(text(&stats, active), "cluster.api.upstream_cx_active: 0\ncluster.api.upstream_rq_active: 0\n");
}

#[test]
fn listeners_count_clients_and_decisions() {
    let stats = Stats::default();
    let clients = stats.listener(listener("public_listener", true));
    drop((clients.connection(), clients.request()));
    clients.judged(false);
    clients.answered(403, Duration::from_millis(3));
    clients.happened(DownstreamEvent::TlsHandshake);
    let found = text(&stats, r"^http\..*(cx_total|rq_total|4xx|rbac)|^listener\..*(cx_total|handshake)");
    assert_eq!(
        found,
        "http.public_listener.downstream_cx_total: 1\nhttp.public_listener.downstream_rq_4xx: 1\n\
         http.public_listener.downstream_rq_total: 1\nhttp.public_listener.rbac.allowed: 0\n\
         http.public_listener.rbac.denied: 1\nlistener.0.0.0.0_21000.downstream_cx_total: 1\n\
         listener.0.0.0.0_21000.ssl.handshake: 1\n"
    );
    let clients = stats.listener(listener("public_listener", false));
    clients.judged(true);
    clients.received(7);
    let found = text(&stats, "^tcp.*_rx_|^connect_authz.*allowed");
    assert_eq!(found, "connect_authz.rbac.allowed: 1\ntcp.public_listener.downstream_cx_rx_bytes_total: 7\n");
}

#[test]
fn prometheus_reads_classes_as_labels_and_latency_as_histograms() {
    let stats = Stats::default();
    let calls = stats.cluster("api");
    calls.answered(200);
    calls.took(200, Duration::from_micros(700));
    calls.took(200, Duration::from_millis(20));
    calls.took(503, Duration::from_millis(1));
    let proxy = vec![("local_cluster", "web".to_owned())];
    let text = stats.metrics(&Server::default()).prometheus(&proxy);
    for lines in [
        "# TYPE envoy_control_plane_connected_state gauge\nenvoy_control_plane_connected_state{local_cluster=\"web\"} 0\n",
        "# TYPE envoy_cluster_upstream_rq_xx counter\n",
        "\nenvoy_cluster_upstream_rq_xx{local_cluster=\"web\",envoy_response_code_class=\"2\",envoy_cluster_name=\"api\"} 1\n",
        "# TYPE envoy_cluster_upstream_cx_active gauge\n",
        "# TYPE envoy_cluster_upstream_rq_time histogram\n\
         envoy_cluster_upstream_rq_time_bucket{local_cluster=\"web\",envoy_response_code_class=\"2\",envoy_cluster_name=\"api\",le=\"0.5\"} 0\n\
         envoy_cluster_upstream_rq_time_bucket{local_cluster=\"web\",envoy_response_code_class=\"2\",envoy_cluster_name=\"api\",le=\"1\"} 1\n",
        ",envoy_cluster_name=\"api\",le=\"3600000\"} 2\n",
        "\nenvoy_cluster_upstream_rq_time_sum{local_cluster=\"web\",envoy_response_code_class=\"2\",envoy_cluster_name=\"api\"} 20.7\n\
         envoy_cluster_upstream_rq_time_count{local_cluster=\"web\",envoy_response_code_class=\"2\",envoy_cluster_name=\"api\"} 2\n",
        "_count{local_cluster=\"web\",envoy_response_code_class=\"5\",envoy_cluster_name=\"api\"} 1\n",
    ] {
        assert!(text.contains(lines), "{lines}\n---\n{text}");
    }
}

#[test]
fn histograms_are_reported_as_quantiles() {
    let stats = Stats::default();
    let calls = stats.cluster("api");
    assert_eq!(text(&stats, "api.*_time$"), "cluster.api.upstream_rq_time: No recorded values\n");
    calls.took(200, Duration::from_millis(20));
    calls.took(500, Duration::from_millis(20));
    assert_eq!(
        text(&stats, "api.*_time$"),
        "cluster.api.upstream_rq_time: P0(nan,10) P25(nan,13.75) P50(nan,17.5) P75(nan,21.25) P90(nan,23.5) \
         P95(nan,24.25) P99(nan,24.85) P99.5(nan,24.925) P99.9(nan,24.985) P100(nan,25)\n"
    );
    let json = stats.metrics(&Server::default()).filtered(&Regex::new("api.*_time$").unwrap()).json();
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    let histograms = &json["stats"][0]["histograms"];
    assert_eq!(histograms["supported_quantiles"][8], 99.9);
    assert_eq!(histograms["computed_quantiles"][0]["name"], "cluster.api.upstream_rq_time");
    assert_eq!(histograms["computed_quantiles"][0]["values"][2]["cumulative"], 17.5);
}

#[test]
fn used_leaves_out_zero_values() {
    let stats = Stats::default();
    stats.cluster("api").connected(true);
    let used = stats.metrics(&Server::default()).filtered(&Regex::new("^cluster\\.").unwrap()).used().text();
    assert_eq!(used, "cluster.api.upstream_cx_total: 1\n");
}
