//! An API gateway with HTTPS for its clients and HTTP/2 over TLS to its services, with a small and a large route table.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use weft_testkit::free_port;

use super::{Bench, Options, id, new_routes};
use crate::proxy::entry::{Entry, Url};
use crate::proxy::load::Load;
use crate::proxy::pair::{Pair, ProxyKind};
use crate::proxy::{Protocol, hand_configured, haproxy};

pub(super) const CASES: [&str; 3] = ["api-http1", "api-http2", "new-route"];

/// The routes of a gateway. One route of each host leads to the first service, and the load asks for these routes.
pub(super) struct Table<'a> {
    /// The service of the gateway.
    pub(super) name: &'static str,
    port: u16,
    pub(super) hosts: usize,
    pub(super) routes_each: usize,
    pub(super) services: &'a [SocketAddr],
}

pub(super) async fn run(bench: &Bench<'_>, options: &Options) -> anyhow::Result<()> {
    let [http1, http2, new_route] = CASES.map(|case| bench.has(case));
    if !(http1 || http2 || new_route) {
        return Ok(());
    }
    write_certificates(bench).await?;
    let mut services = Vec::new();
    for number in 0..options.services {
        services.push(bench.service(&format!("s{number}"), Protocol::Http2).await?);
    }
    let small = Table { name: "small", port: free_port(), hosts: 1, routes_each: 5, services: &services[..1] };
    let large =
        Table { name: "large", port: free_port(), hosts: options.hosts.into(), routes_each: 10, services: &services };
    small.write(bench).await?;
    large.write(bench).await?;
    let all = || [&small, &large].into_iter().flat_map(|table| bench.kinds.iter().map(move |kind| (table, kind)));
    let mut gateways = Vec::new();
    if http1 || http2 {
        for (table, kind) in all() {
            gateways.push(table.start(bench, kind).await?);
        }
    }
    if http2 {
        bench.compare(&["api-http2"], (Protocol::Http2, Load::Requests), &gateways[..bench.kinds.len()]).await?;
    }
    if http1 {
        bench.compare(&["api-http1", "api-http1-large"], (Protocol::Http1, Load::Requests), &gateways).await?;
    }
    drop(gateways);
    for (table, kind) in all() {
        bench.deregister(table.name, kind).await?;
    }
    if new_route {
        new_routes::run(bench, &large).await?;
    }
    Ok(())
}

/// Writes the certificate for clients, and the files with which HAProxy calls the services.
async fn write_certificates(bench: &Bench<'_>) -> anyhow::Result<()> {
    let mut api = bench.api().await?;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = rcgen::CertificateParams::new(["*.shop.test".to_owned()])?.self_signed(&key)?;
    let certificate = certificate.pem();
    let key = key.serialize_pem();
    let entry = json!({"Kind": "inline-certificate", "Name": "shop", "Certificate": certificate, "PrivateKey": key});
    api.put("/v1/config", &entry).await?;
    std::fs::write(bench.home().join("shop.pem"), certificate + &key)?;
    std::fs::write(bench.home().join("leaf.pem"), hand_configured::leaf(&mut api, "haproxy").await?)?;
    Ok(std::fs::write(bench.home().join("root.pem"), hand_configured::root(&mut api).await?)?)
}

pub(super) fn url(host: usize, route: usize) -> Url {
    (format!("h{host:04}.shop.test"), format!("/r{route:04}"))
}

impl Table<'_> {
    /// Each route with the number of its service.
    fn routes(&self) -> impl Iterator<Item = (Url, usize)> {
        (0..self.hosts * self.routes_each).map(|number| {
            let host = number / self.routes_each;
            let route = number % self.routes_each;
            (url(host, route), if route == self.called(host) { 0 } else { host % self.services.len() })
        })
    }

    /// The route of a host that gets the load. On average, it is in the middle of the host's routes.
    const fn called(&self, host: usize) -> usize {
        (host + self.routes_each / 2) % self.routes_each
    }

    pub(super) fn route_entry(&self, name: &str, (host, path): &Url, service: usize) -> Value {
        let matches = json!([{"Path": {"Match": "prefix", "Value": path}}]);
        json!({
            "Kind": "http-route", "Name": name, "Parents": [{"Name": self.name}], "Hostnames": [host],
            "Rules": [{"Matches": matches, "Services": [{"Name": format!("s{service}")}]}],
        })
    }

    async fn write(&self, bench: &Bench<'_>) -> anyhow::Result<()> {
        let mut api = bench.api().await?;
        let tls = json!({"Certificates": [{"Kind": "inline-certificate", "Name": "shop"}]});
        let listener = json!({"Name": "https", "Port": self.port, "Protocol": "http", "TLS": tls});
        api.put("/v1/config", &json!({"Kind": "api-gateway", "Name": self.name, "Listeners": [listener]})).await?;
        for (number, (url, service)) in self.routes().enumerate() {
            api.put("/v1/config", &self.route_entry(&format!("{}-{number}", self.name), &url, service)).await?;
        }
        Ok(())
    }

    pub(super) async fn start(&self, bench: &Bench<'_>, kind: &ProxyKind) -> anyhow::Result<Pair> {
        // The instances of a gateway have the same port.
        let place = bench.kinds.iter().take_while(|other| other.name() != kind.name()).count();
        let address = SocketAddr::from(([127, 0, 0, 1 + u8::try_from(place)?], self.port));
        let command = if matches!(kind, ProxyKind::HaProxy) {
            self.haproxy(bench, address)?
        } else {
            bench.command(kind, ["api", self.name], address)?
        };
        let urls = (0..self.hosts).map(|host| url(host, self.called(host))).collect();
        let entry = Entry { address, server_name: Some(url(0, 0).0), urls };
        Pair::of(&bench.setup, (id(self.name, kind), vec![command]), (Protocol::Http1, entry), bench.home()).await
    }

    /// HAProxy's configuration, its map of routes, and the socket of its runtime API.
    pub(super) fn haproxy_files(&self, bench: &Bench<'_>) -> [PathBuf; 3] {
        ["cfg", "map", "sock"].map(|extension| bench.home().join(self.name).with_extension(extension))
    }

    fn haproxy(&self, bench: &Bench<'_>, address: SocketAddr) -> anyhow::Result<Command> {
        let [file, map, socket] = self.haproxy_files(bench);
        let lines: Vec<_> = self.routes().map(|((host, path), service)| format!("{host}{path} s{service}\n")).collect();
        std::fs::write(&map, lines.concat())?;
        let home = bench.home().display();
        let map = map.display();
        let socket = socket.display();
        let mut sections = format!(
            "global
  stats socket {socket} level admin
frontend f
  bind {address} ssl crt {home}/shop.pem alpn h2,http/1.1
  option forwardfor
  use_backend %[base,map_beg({map},none)]
backend none
  http-request return status 404
"
        );
        for (number, address) in self.services.iter().enumerate() {
            let tls = format!("ssl crt {home}/leaf.pem ca-file {home}/root.pem verify required alpn h2");
            writeln!(sections, "backend s{number}\n  server s {address} {tls}")?;
        }
        haproxy::with_sections(Protocol::Http1, &sections, &file)
    }
}
