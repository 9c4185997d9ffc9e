//! `weft troubleshoot`: checks each step of a call through one sidecar, with Consul's commands and flags.
//!
//! ```text
//! admin API or --proxy-id ─> the proxy ─> its state, its resources, the explanation of the call ─> checks
//! ```

mod checks;
mod proxy;
mod upstreams;

use clap::Subcommand;
use weft_api::wire::proxies::ProxyRow;

use crate::client::{Client, ClientError, HttpFlags, non_empty};
use crate::commands::proxies;
use crate::env::Env;
use crate::failure::{CommandResult, Failure};

/// Find out why calls through a sidecar fail
#[derive(Debug, Subcommand)]
pub(crate) enum Troubleshoot {
    Proxy(proxy::Proxy),
    Upstreams(upstreams::Upstreams),
}

impl Troubleshoot {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Proxy(proxy) => proxy.run(env).await,
            Self::Upstreams(upstreams) => upstreams.run(env).await,
        }
    }
}

/// The flags that choose the sidecar.
#[derive(Debug, clap::Args)]
struct SidecarFlags {
    /// Address of the sidecar's admin API [env: ENVOY_ADMIN_ENDPOINT] [default: 127.0.0.1:19000]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "proxy_id")]
    envoy_admin_endpoint: Option<String>,
    /// ID of the sidecar, or the name of its service; works on any machine, without the admin API
    #[arg(long, value_name = "ID")]
    proxy_id: Option<String>,
    /// Node of the sidecar, if several have the ID
    #[arg(long, value_name = "NAME", requires = "proxy_id")]
    node: Option<String>,
}

/// A sidecar as the control plane lists it, and its admin API unless it was chosen by ID.
struct Sidecar {
    row: ProxyRow,
    admin: Option<Client>,
}

impl SidecarFlags {
    async fn find(&self, client: &Client, env: &Env) -> Result<Sidecar, Failure> {
        if let Some(id) = &self.proxy_id {
            return Ok(Sidecar { row: proxies::find(client, id, self.node.as_deref()).await?, admin: None });
        }
        let given = non_empty(&self.envoy_admin_endpoint).or_else(|| env.plain("ENVOY_ADMIN_ENDPOINT"));
        let address = given.unwrap_or("127.0.0.1:19000");
        let failed = |why: &str| {
            let advice = "Set --envoy-admin-endpoint, or name the sidecar with --proxy-id.";
            Failure::new(format!("Error reading the sidecar's admin API at {address}: {why}\n{advice}"))
        };
        // Without the other flags and the environment, so that the admin API never gets the ACL token.
        let mut flags = HttpFlags::default();
        flags.http_addr = Some(address.to_owned());
        let admin = flags.client(&Env::default())?;
        let info = admin.get("/server_info").fetch().await.map_err(|error| match error {
            ClientError::Unreachable { error, .. } | ClientError::NoResponse { error, .. } => failed(&error.why),
            ClientError::Status { .. } | ClientError::WriteFailed(_) | ClientError::NotJson(_) => {
                failed("this is not the admin API of a proxy")
            }
        })?;
        let id = info["node"]["id"].as_str().ok_or_else(|| failed("/server_info has no node ID"))?;
        let node = info["node"]["metadata"]["node_name"].as_str().filter(|node| !node.is_empty());
        Ok(Sidecar { row: proxies::find(client, id, node).await?, admin: Some(admin) })
    }
}
