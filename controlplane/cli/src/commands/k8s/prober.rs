//! `weft k8s prober`.

use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener;

use tokio::task::JoinSet;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context, DONE, Failure};
use weft_client::process::stop_signal;
use weft_client::{Address, HttpFlags};
use weft_k8s::ADMIN_PORT;
use weft_k8s::prober::{self, ADVISOR_VARIABLE, VARIABLE};
use weft_launcher::envoy::probes::Probes;

use crate::commands::connect::control_plane::parse_addresses;

/// Run the probes and lifecycle hooks of this pod for the kubelet; an injected container runs this command beside Envoy
///
/// The variable WEFT_PROBES has the probes. With this variable, "weft connect proxy" runs them too.
/// With CONNECT_PROXY_ID, the command also runs the probes of "weft verify" for that Envoy, and with
/// WEFT_ADVISOR_SOCKET its advisor.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft k8s prober")]
pub(crate) struct Prober;

impl Prober {
    pub(super) async fn run(env: &Env) -> CommandResult {
        let tasks = Self::start(env)?;
        let of_envoy = probes_of_envoy(env)?;
        if tasks.is_none() && of_envoy.is_none() {
            return Err(Failure::new(format!("the variable {VARIABLE} is not set")));
        }

        let advisor = env.plain(ADVISOR_VARIABLE).map(listen).transpose().context(ADVISOR_VARIABLE)?;
        let verifying = async {
            let Some(probes) = of_envoy else { return std::future::pending().await };
            probes.serve_beside((Ipv4Addr::LOCALHOST, ADMIN_PORT).into(), advisor).await
        };
        let stopped = stop_signal()?;
        tokio::select! {
            _ = stopped => Ok(DONE),
            never = verifying => match never {},
        }
    }

    /// Serves the probes of the environment, if it has any, until the result is dropped.
    pub(crate) fn start(env: &Env) -> Result<Option<JoinSet<()>>, Failure> {
        let Some(probes) = env.plain(VARIABLE) else { return Ok(None) };
        prober::start(probes).map(Some).context(VARIABLE)
    }
}

fn listen(path: &str) -> std::io::Result<UnixListener> {
    // A restarted container finds its previous socket.
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path)
}

/// Reads the variables of the pod's proxy. It asks no server, because the kubelet's probes must not wait for one.
fn probes_of_envoy(env: &Env) -> Result<Option<Probes>, Failure> {
    let Some(proxy_id) = env.plain("CONNECT_PROXY_ID") else { return Ok(None) };
    let addresses = parse_addresses(env.get("GRPC_ADDR").unwrap_or_default())?;
    let http = HttpFlags::default();

    Ok(Some(Probes {
        proxy_id: proxy_id.to_owned(),
        node_name: env.plain("CONNECT_NODE_NAME").unwrap_or_default().to_owned(),
        addresses: addresses.iter().map(Address::authority).collect(),
        tls: if addresses.iter().any(Address::is_secure) { Some(http.tls(env)?) } else { None },
        token: http.client(env)?.token().cloned().unwrap_or_default(),
    }))
}
