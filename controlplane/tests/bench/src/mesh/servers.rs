//! The servers of the mesh: ACLs and the audit log are on, and the xDS port and the connections between servers use TLS.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use weft_testkit::{Subnet, try_until};

use super::catalog::{Catalog, name, token};
use crate::cluster::{Cluster, Product};
use crate::http::Connection;
use crate::process;

/// The management token of servers that listen on loopback addresses and end with the benchmark.
pub(super) const TOKEN: &str = "00000000-0000-4000-8000-0000000000ff";
const XDS_PORT: u16 = 8503;

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    weft: PathBuf,
    certificates: TempDir,
}

impl Servers {
    pub(super) async fn start(weft: &Path, count: u8, catalog: Catalog) -> anyhow::Result<Self> {
        // A bare name is looked up on PATH.
        let weft = if weft.components().count() > 1 { std::path::absolute(weft)? } else { weft.to_owned() };
        let certificates = TempDir::new()?;
        let subnet = Subnet::new();
        let run = |line: &str| {
            let mut command = Command::new(&weft);
            command.args(line.split(' ')).current_dir(certificates.path());
            process::output(command)
        };
        let secret = run("keygen").await.with_context(|| format!("running {}", weft.display()))?;
        run("tls ca create").await?;
        let addresses: Vec<_> = (1..=count).map(|host| format!("--additional-ipaddress {subnet}.{host}")).collect();
        run(&format!("tls cert create --server {}", addresses.join(" "))).await?;
        let file = |name| certificates.path().join(name);
        let settings = json!({
            "encrypt": String::from_utf8(secret)?.trim(),
            "default_intention_policy": if catalog.allows_by_default { "allow" } else { "deny" },
            "acl": {"enabled": true, "default_policy": "deny", "tokens": {"initial_management": TOKEN}},
            "audit": {"enabled": true},
            "ports": {"grpc_tls": XDS_PORT},
            "tls": {"grpc": {"cert_file": file("dc1-server-consul-0.pem"), "key_file": file("dc1-server-consul-0-key.pem")}},
        });
        let cluster = Cluster::start_with(&Product::Weft(weft.clone()), count, subnet, settings, Some(TOKEN)).await?;
        Ok(Self { cluster, weft, certificates })
    }

    pub(super) fn xds_addresses(&self) -> Vec<SocketAddr> {
        self.cluster.addresses().iter().map(|http| SocketAddr::new(http.ip(), XDS_PORT)).collect()
    }

    /// The certificate that verifies the xDS ports.
    pub(super) fn ca_file(&self) -> PathBuf {
        self.certificates.path().join("consul-agent-ca.pem")
    }

    /// A command of weft that calls the first server with this token.
    pub(super) fn command(&self, words: &[&str], token: &str) -> Command {
        let mut command = Command::new(&self.weft);
        command.args(words).args(["--http-addr", &self.cluster.addresses()[0].to_string(), "--token", token]);
        command
    }

    pub(super) async fn leader(&self) -> anyhow::Result<Connection> {
        connect(self.cluster.addresses()[self.cluster.leader().await?]).await
    }

    /// Sends a PUT with each body, over several connections.
    pub(super) async fn put_all(
        &self,
        path: &'static str,
        connections: usize,
        bodies: impl Iterator<Item = Value> + Send + 'static,
    ) -> anyhow::Result<()> {
        let address = self.cluster.addresses()[self.cluster.leader().await?];
        let bodies = Arc::new(Mutex::new(bodies));
        let mut writers = JoinSet::new();
        for _ in 0..connections {
            let bodies = Arc::clone(&bodies);
            writers.spawn(async move {
                let mut connection = connect(address).await?;
                for body in std::iter::from_fn(|| bodies.lock().next()) {
                    connection.put(path, &body).await?;
                }
                anyhow::Ok(())
            });
        }
        writers.join_all().await.into_iter().collect()
    }

    /// Issues a certificate of a service to a new token, and revokes it.
    pub(super) async fn revoke_one(&self, service: usize) -> anyhow::Result<()> {
        let mut api = self.leader().await?;
        let secret = format!("00000003-0000-4000-8000-{service:012x}");
        let created = api.send("PUT", "/v1/acl/token", token(&name(service), &secret).to_string()).await?;
        let created: Value = serde_json::from_slice(&created.body)?;
        let accessor = created["AccessorID"].as_str().context("the token has no accessor")?;

        let mut holder = self.leader().await?.with_token(None);
        holder.get(&format!("/v1/agent/connect/ca/leaf/{}?token={secret}", name(service))).await?;
        api.send("DELETE", &format!("/v1/acl/token/{accessor}?revoke=true"), "").await.map(drop)
    }

    /// Sends these GET requests concurrently, as a browser does.
    pub(super) async fn get_all(&self, paths: &[&'static str]) -> anyhow::Result<()> {
        let address = self.cluster.addresses()[0];
        let mut readers = JoinSet::new();
        for &path in paths {
            readers.spawn(async move { connect(address).await?.send("GET", path, "").await.map(drop) });
        }
        readers.join_all().await.into_iter().collect()
    }

    /// The highest Raft term of all servers. Each election raises it.
    pub(super) async fn term(&self) -> anyhow::Result<u64> {
        let mut highest = 0;
        for address in self.cluster.addresses() {
            let (_, agent) = connect(address).await?.get("/v1/agent/self").await?;
            highest = highest.max(agent["Stats"]["raft"]["term"].as_str().context("the server has no term")?.parse()?);
        }
        Ok(highest)
    }

    /// The interval of reports that `weft connect envoy` would give an Envoy. Earlier versions do not tell one.
    pub(super) async fn report_interval(&self) -> anyhow::Result<Duration> {
        let answer = self.leader().await?.get("/v1/weft/report-interval").await.ok();
        Ok(Duration::from_millis(answer.and_then(|(_, chosen)| chosen["IntervalMs"].as_u64()).unwrap_or(5000)))
    }

    /// The virtual IP address of each service.
    pub(super) async fn virtual_addresses(&self, services: usize) -> anyhow::Result<Vec<String>> {
        let mut api = self.leader().await?;
        let mut addresses = Vec::new();
        for service in (0..services).map(name) {
            let (_, sidecars) = api.get(&format!("/v1/health/connect/{service}")).await?;
            let address = sidecars[0]["Service"]["TaggedAddresses"]["consul-virtual"]["Address"].as_str();
            addresses.push(address.with_context(|| format!("{service} has no virtual address"))?.to_owned());
        }
        Ok(addresses)
    }

    /// Waits until the leader has created the CA.
    pub(super) async fn trust_domain(&self) -> anyhow::Result<String> {
        try_until(Duration::from_secs(10), async || {
            let (_, roots) = self.leader().await?.get("/v1/connect/ca/roots").await?;
            let domain = roots["TrustDomain"].as_str().filter(|domain| !domain.is_empty());
            domain.map(str::to_owned).context("the servers have no CA after 10 s")
        })
        .await
    }
}

/// Opens a connection with the management token.
pub(super) async fn connect(address: SocketAddr) -> anyhow::Result<Connection> {
    Ok(Connection::open(address).await?.with_token(Some(TOKEN)))
}
