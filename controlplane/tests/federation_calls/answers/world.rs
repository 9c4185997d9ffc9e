//! Two datacenters and a peer, which calls `dc1` by the name `home`. All calls between them pass mesh gateways.
//!
//! ```text
//! dc1: web, edge (API gateway), door (ingress gateway) ─┬─> dc2: api, db (TCP), exit (terminating gateway) ─> ext
//!      back <─ px: shop                                 └─> px: pay
//! ```

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_testkit::ProxyKind::{Envoy, Own};
use weft_testkit::{Cluster, free_port, run};

use super::site::Site;

/// Each call as `CALLER UPSTREAM`, with the name of its end in tables.
pub(super) const CALLS: [(&str, &str); 12] = [
    ("web api", "api in dc2"),
    ("web db", "db in dc2"),
    ("web ext", "ext in dc2"),
    ("web pay", "pay at peer px"),
    ("edge far-api", "api in dc2"),
    ("edge far-ext", "ext in dc2"),
    ("edge far-pay", "pay at peer px"),
    ("edge back", "back"),
    ("door far-api", "api in dc2"),
    ("shop back", "back at peer home"),
    // These two never work.
    ("web ghost", "ghost in dc2"),
    ("web locked", "locked in dc2"),
];

pub(super) struct World {
    pub(super) dc1: Site,
    pub(super) dc2: Site,
    pub(super) px: Site,
    /// The port at which each call begins.
    pub(super) ports: BTreeMap<&'static str, u16>,
    _cluster: Cluster,
}

impl World {
    pub(super) async fn start() -> Self {
        let cluster = Cluster::start(0);
        let secret = async || format!("encrypt = \"{}\"", run(&["keygen"]).await.stdout.trim());
        let ours = secret().await + "\nprimary_datacenter = \"dc1\"";
        let theirs = secret().await;
        let second = format!("{ours}\ndatacenter = \"dc2\"");
        let join = format!("retry_join_wan = [\"{}\"]", cluster.address(1));
        let (dc1, dc2, px) = tokio::join!(
            Site::start(&cluster, 1, &ours, ""),
            Site::start(&cluster, 2, &second, &join),
            Site::start(&cluster, 3, &theirs, ""),
        );
        let token = dc1.until_printed("peering generate-token --name px", |code, _| code == 0).await;
        px.shows(&format!("peering establish --name home --peering-token {}", token.trim()), &[]).await;
        let mut world =
            Self { dc1, dc2, px, ports: CALLS.map(|(call, _)| (call, free_port())).into(), _cluster: cluster };
        world.configure().await;
        world.configure_gateways().await;
        world.start_proxies().await;
        world
    }

    async fn configure(&self) {
        let Self { dc1, px, .. } = self;
        for (site, peer, service) in [(dc1, "px", "back"), (px, "home", "pay")] {
            let config = json!({"protocol": "http", "envoy_stats_flush_interval": "0.5s"});
            site.configure("proxy-defaults", "global", json!({"Config": config, "MeshGateway": {"Mode": "local"}}))
                .await;
            export(site, peer, &[service]).await;
        }
        dc1.configure("service-defaults", "db", json!({"Protocol": "tcp"})).await;
        for (name, key, place) in [("api", "Datacenter", "dc2"), ("ext", "Datacenter", "dc2"), ("pay", "Peer", "px")] {
            let redirect = json!({"Redirect": {"Service": name, key: place}});
            dc1.configure("service-resolver", &format!("far-{name}"), redirect).await;
        }
        for service in ["api", "db", "ext", "locked"] {
            allow(dc1, service, &["web", "edge", "door"]).await;
        }
        allow(dc1, "back", &["edge", "px/shop"]).await;
        allow(px, "pay", &["home/web", "home/edge"]).await;
    }

    async fn configure_gateways(&self) {
        let dc1 = &self.dc1;
        dc1.configure("terminating-gateway", "exit", json!({"Services": [{"Name": "ext"}, {"Name": "locked"}]})).await;
        let services = json!([{"Name": "far-api", "Hosts": ["*"]}]);
        let listener = json!({"Port": self.ports["door far-api"], "Protocol": "http", "Services": services});
        dc1.configure("ingress-gateway", "door", json!({"Listeners": [listener]})).await;
        let routed = self.ports.iter().filter_map(|(call, port)| Some((call.strip_prefix("edge ")?, port)));
        let listeners = routed.clone().map(|(name, port)| json!({"Name": name, "Port": port, "Protocol": "http"}));
        dc1.configure("api-gateway", "edge", json!({"Listeners": Vec::from_iter(listeners)})).await;
        for (name, _) in routed {
            let parent = json!({"Kind": "api-gateway", "Name": "edge", "SectionName": name});
            dc1.configure("http-route", name, json!({"Parents": [parent], "Rules": [{"Services": [{"Name": name}]}]}))
                .await;
        }
    }

    async fn start_proxies(&mut self) {
        let upstream = |call: &str, key: &str, place: &str| {
            let port = self.ports.get(call).copied().unwrap_or_else(free_port);
            let config = json!({"connect_timeout_ms": 10_000});
            json!({"DestinationName": call.split(' ').nth(1), key: place, "LocalBindPort": port, "Config": config})
        };
        let mut of_web = Vec::from(
            ["api", "db", "ext", "ghost", "locked"].map(|name| upstream(&format!("web {name}"), "Datacenter", "dc2")),
        );
        of_web[1]["MeshGateway"] = json!({"Mode": "remote"});
        of_web.extend([upstream("web pay", "DestinationPeer", "px"), upstream("web lost", "Datacenter", "dc9")]);
        self.px.service("shop", &[upstream("shop back", "DestinationPeer", "home")]).await;
        self.px.service("pay", &[]).await;
        self.dc1.service("web", &of_web).await;
        self.dc1.service("back", &[]).await;
        self.dc1.gateway(Own, "api-gateway", &["edge"]).await;
        self.dc1.gateway(Envoy, "ingress-gateway", &["door"]).await;
        for (in_mesh, outside) in [("api", "ext"), ("db", "locked")] {
            self.dc2.service(in_mesh, &[]).await;
            self.dc2.external(outside).await;
        }
        self.dc2.gateway(Own, "terminating-gateway", &["exit", "ext"]).await;
        for (site, proxy) in [(&mut self.dc1, Own), (&mut self.dc2, Own), (&mut self.px, Envoy)] {
            site.gateway(proxy, "mesh-gateway", &["gateway"]).await;
        }
    }
}

/// Replaces the intentions of a service.
pub(super) async fn allow(site: &Site, service: &str, callers: &[&str]) {
    let source = |caller: &&str| {
        let (peer, name) = caller.split_once('/').unwrap_or(("", caller));
        json!({"Name": name, "Peer": peer, "Action": "allow"})
    };
    site.configure("service-intentions", service, json!({"Sources": callers.iter().map(source).collect::<Value>()}))
        .await;
}

/// Replaces the exported services.
pub(super) async fn export(site: &Site, peer: &str, services: &[&str]) {
    let services: Value = services.iter().map(|name| json!({"Name": name, "Consumers": [{"Peer": peer}]})).collect();
    site.configure("exported-services", "default", json!({"Services": services})).await;
}
