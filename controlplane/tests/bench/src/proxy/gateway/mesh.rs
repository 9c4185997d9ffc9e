//! A mesh gateway, which passes TLS connections on by their server name.

use weft_testkit::free_port;

use super::{Bench, id};
use crate::proxy::entry::Entry;
use crate::proxy::load::Load;
use crate::proxy::pair::{Pair, ProxyKind};
use crate::proxy::{Protocol, hand_configured, haproxy, loopback};

pub(super) const CASES: [(&str, Load); 2] = [("mesh-bulk", Load::Bulk), ("mesh-connections", Load::Connections)];

pub(super) async fn run(bench: &Bench<'_>) -> anyhow::Result<()> {
    if !CASES.iter().any(|(case, _)| bench.has(case)) {
        return Ok(());
    }
    let backend = bench.service("files", Protocol::Tcp).await?;
    let (_, roots) = bench.api().await?.get("/v1/agent/connect/ca/roots").await?;
    let server_name = format!("files.default.dc1.internal.{}", hand_configured::text(&roots, "TrustDomain")?);
    let mut gateways = Vec::new();
    for kind in &bench.kinds {
        let address = loopback(free_port());
        let command = if matches!(kind, ProxyKind::HaProxy) {
            let sections = format!(
                "global
  maxpipes 128
frontend f
  bind {address}
  option splice-auto
  tcp-request inspect-delay 5s
  tcp-request content accept if {{ req.ssl_hello_type 1 }}
  use_backend b if {{ req.ssl_sni -i {server_name} }}
backend b
  server s {backend}
"
            );
            haproxy::with_sections(Protocol::Tcp, &sections, &bench.home().join("mesh.cfg"))?
        } else {
            bench.command(kind, ["mesh", "mesh"], address)?
        };
        let entry = Entry { server_name: Some(server_name.clone()), ..Entry::plain(address) };
        gateways.push(
            Pair::of(&bench.setup, (id("mesh", kind), vec![command]), (Protocol::Tcp, entry), bench.home()).await?,
        );
    }
    for (case, load) in CASES.into_iter().filter(|(case, _)| bench.has(case)) {
        bench.compare(&[case], (Protocol::Tcp, load), &gateways).await?;
    }
    for kind in &bench.kinds {
        bench.deregister("mesh", kind).await?;
    }
    Ok(())
}
