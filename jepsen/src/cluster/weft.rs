//! Runs weft servers.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::future::BoxFuture;
use http::Method;
use serde_json::Value;

use super::system::{Peers, ServerInfo, System, View, ask_in_namespace, operator_request};

#[derive(Clone, Debug)]
pub struct Weft {
    pub program: PathBuf,
    /// The number of the mutant (deliberate bug) to activate, if the binary was built with the feature `mutants`.
    pub mutant: Option<String>,
    /// The path of the config file that all servers use.
    pub config: PathBuf,
    /// The folder with the join tokens. With tokens, each cluster has its own join secret, and a third cluster
    /// stays outside the federation.
    pub token_dir: Option<PathBuf>,
}

/// The join secret (`--encrypt`) of the cluster with this number.
pub(super) fn join_secret(datacenter: u8) -> String {
    BASE64_STANDARD.encode(format!("jepsen-join-secret-of-cluster-{datacenter:02}"))
}

/// The datacenter of the cluster with this number. The third cluster is a peer, which may have the name of the first.
pub(super) fn datacenter_name(datacenter: u8) -> &'static str {
    if datacenter == 2 { "dc2" } else { "dc1" }
}

impl Weft {
    /// The content of the servers' config file: the number of log entries after which a raft snapshot is taken, and
    /// connection limits that the many clients on one address do not reach.
    #[must_use]
    pub fn settings(snapshot_threshold: u64, servers: u8) -> Value {
        serde_json::json!({
            "raft_snapshot_threshold": snapshot_threshold,
            "retry_interval": "500ms",
            "limits": {"http_max_conns_per_client": 5000},
            // Killed servers come back, so autopilot may remove dead servers only while more than the initial number
            // remain.
            "autopilot": {"server_stabilization_time": "2s", "last_contact_threshold": "1s", "min_quorum": servers},
        })
    }
}

impl System for Weft {
    fn name(&self) -> &str {
        "weft"
    }

    fn program(&self) -> PathBuf {
        self.program.clone()
    }

    fn args(&self, me: &ServerInfo, peers: &Peers) -> Vec<String> {
        let mut args: Vec<String> = ["agent", "--server", "--log-level", "info"].map(str::to_owned).into();
        let mut flag = |name: &str, value: String| args.extend([name.to_owned(), value]);
        flag("--node", me.name.clone());
        flag("--data-dir", me.data.display().to_string());
        flag("--bind", me.bind.to_string());
        flag("--advertise", me.advertise.to_string());
        flag("--client", if me.netns.is_some() { Ipv4Addr::UNSPECIFIED } else { me.client }.to_string());
        flag("--dns-port", "-1".to_owned());
        flag("--encrypt", join_secret(if self.token_dir.is_some() { me.datacenter } else { 1 }));
        flag("--datacenter", datacenter_name(me.datacenter).to_owned());
        flag("--config-file", self.config.display().to_string());
        if me.founder {
            flag("--bootstrap-expect", peers.founders.len().to_string());
        }
        for other in peers.members.iter().filter(|other| other.name != me.name) {
            flag("--retry-join", format!("{}:{}", other.advertise, self.peer_port()));
        }
        if let Some(dir) = &self.token_dir {
            let token = super::mesh::join_token_file(dir, me.datacenter);
            if token.exists() {
                flag("--primary-token", token.display().to_string());
            }
            return args;
        }
        if !peers.remote.is_empty() {
            flag("--hcl", "primary_datacenter = \"dc1\"".to_owned());
        }
        // A secondary is told one server of the primary, and learns the others from it.
        if let Some(primary) = peers.remote.iter().find(|other| other.datacenter == 1) {
            flag("--retry-join-wan", format!("{}:{}", primary.advertise, self.peer_port()));
        }
        args
    }

    fn env(&self) -> Vec<(String, String)> {
        self.mutant.iter().map(|mutant| ("WEFT_MUTANT".to_owned(), mutant.clone())).collect()
    }

    fn client_port(&self) -> u16 {
        8500
    }

    fn peer_port(&self) -> u16 {
        8300
    }

    fn preloads(&self) -> bool {
        true
    }

    fn view<'a>(&'a self, info: &'a ServerInfo) -> BoxFuture<'a, Option<View>> {
        Box::pin(async move {
            // The debug endpoint answers only requests from the server's own machine.
            let ip = if info.netns.is_some() { Ipv4Addr::LOCALHOST } else { info.client };
            let reply =
                ask_in_namespace(info.netns.as_deref(), (ip, self.client_port()).into(), "/v1/weft/debug/raft").await?;
            let body: Value = serde_json::from_slice(&reply.body).ok()?;
            let leads = body.get("Role").and_then(Value::as_str) == Some("Leader");
            let number = |key: &str| body.get(key).and_then(Value::as_u64).unwrap_or(0);
            Some(View { leads, term: number("Term"), applied: number("AppliedIndex"), body })
        })
    }

    fn transfer(&self, address: SocketAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(operator_request(address, Method::POST, "/v1/operator/raft/transfer-leader"))
    }

    fn remove<'a>(&'a self, address: SocketAddr, gone: &'a ServerInfo) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let path = format!("/v1/operator/raft/peer?address={}:{}", gone.advertise, self.peer_port());
            operator_request(address, Method::DELETE, &path).await
        })
    }
}
