//! `weft connect grpc`: the configuration and the certificates of gRPC programs without a sidecar.

use std::io::IsTerminal as _;
use std::path::PathBuf;

use weft_client::env::Env;
use weft_client::failure::{CommandResult, Failure};
use weft_model::envoy::LISTENER_FORM;
use weft_proto::envoy::core::Node;
use weft_proto::google::protobuf::Value;
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;
use weft_proxies::streams::PROXYLESS_FORM;

use super::proxy;
use super::saved_config::default_dir;
use super::sidecar::{ResolvedProxy, SidecarFlags};

/// Connect a gRPC program to the mesh without a sidecar (proxyless gRPC)
///
/// Writes gRPC's bootstrap file, renews the certificate files, and passes the configuration on to the program. The
/// program takes the place of the service's registered sidecar: it listens on the sidecar's port, and dials the sidecar's
/// upstreams as xds:///NAME. Calls do not pass through this command.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("sidecar_for", |flag| {
        flag.long("service").alias("sidecar-for").help("ID of the program's service instance [env: CONNECT_SIDECAR_FOR]")
    }),
    after_help = "\
Examples:
  weft connect grpc --service web
  weft connect grpc --service web --state-dir /run/web"
)]
pub(crate) struct Grpc {
    /// Directory for bootstrap.json, the certificates and the xDS socket; only its owner has access [default: below the
    /// user's state directory, by ID]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    // This field is last, because clap shows all flags after it under its help heading.
    #[command(flatten)]
    sidecar: SidecarFlags,
}

impl Grpc {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let log = tracing_subscriber::fmt()
            .log_internal_errors(false)
            .with_writer(std::io::stderr)
            .with_ansi(std::io::stderr().is_terminal());
        // This fails only if another tracing subscriber is already installed, which then gets the log.
        let _ = log.try_init();
        let id = self.sidecar.requested_id(env).map_err(|_| Failure::new("Give --service or --proxy-id"))?;
        let resolved = self.sidecar.resolve(env, false).await?;
        if resolved.kind.is_gateway() {
            return Err(Failure::new(format!("{id} is a gateway, and a gRPC program can replace only a sidecar")));
        }
        let path = self.state_dir.clone().unwrap_or_else(|| default_dir(env, &id));
        if self.state_dir.is_none() {
            super::abandoned_dirs::delete_beside(&path);
        }
        weft_launcher::grpc::run(&path, node(&resolved), &proxy::control_plane_connection(&resolved, env)?).await
    }
}

fn node(resolved: &ResolvedProxy) -> Node {
    // The first word tells the agent that this client does not keep the former version of a rejected resource.
    let mut node = message!(Node { user_agent_name: "weft grpc".to_owned(), ..proxy::node(&resolved.proxy) });
    let form = message!(Value { kind: Some(Kind::StringValue(PROXYLESS_FORM.to_owned())) });
    node.metadata.get_or_insert_default().fields.insert(LISTENER_FORM.to_owned(), form);
    node
}
