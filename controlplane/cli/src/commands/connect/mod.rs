//! `weft connect`: sidecar proxies, gateways, and the certificate authority that issues their certificates.

mod abandoned_dirs;
mod ca;
mod client_limits;
pub(super) mod control_plane;
mod envoy;
mod expose;
mod gateway;
mod grpc;
mod lookup;
mod proxy;
pub(super) mod redirect_traffic;
pub(crate) mod revocation;
mod rotation;
mod saved_config;
mod sidecar;
mod unsupported_flags;

use clap::Subcommand;
use weft_client::env::Env;
use weft_client::failure::CommandResult;

/// Run sidecar proxies and gateways, and configure the mesh's certificate authority
#[derive(Debug, Subcommand)]
pub(crate) enum Connect {
    Envoy(Box<envoy::Envoy>),
    #[command(subcommand)]
    Ca(ca::Ca),
    Expose(Box<expose::Expose>),
    Grpc(Box<grpc::Grpc>),
    Proxy(Box<proxy::Proxy>),
    RedirectTraffic(redirect_traffic::RedirectTraffic),
}

impl Connect {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Envoy(envoy) => envoy.run(env).await,
            Self::Ca(ca) => ca.run(env).await,
            Self::Expose(expose) => expose.run(env).await,
            Self::Grpc(grpc) => grpc.run(env).await,
            Self::Proxy(proxy) => {
                #[cfg(feature = "k8s")]
                let _prober = super::k8s::prober::Prober::start(env)?;
                proxy.run(env).await
            }
            Self::RedirectTraffic(redirect) => redirect.run(env).await,
        }
    }
}
