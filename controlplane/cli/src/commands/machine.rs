//! `weft machine`.

use serde_json::json;
use weft_api::wire::datacenters::JoinTokenAnswer;
use weft_api::wire::machine::{MachineRow, MachineTokenRequest};
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};
use weft_client::{HttpFlags, ServiceArg, encode_segment};

use crate::output::{self, QueryFlags};

const MACHINES: &str = "/v1/weft/machines";

/// Manage the machines whose client agents join with a token
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Machine {
    Token(Token),
    /// List the machines that have joined with a token, and the unused join tokens
    #[command(after_help = "Examples:\n  weft machine list\n  weft machine list --datacenter dc2 --format json")]
    List(QueryFlags),
    Remove(Remove),
}

/// Create a token with which a machine joins once as a client agent
///
/// Save the token on the machine as join.token in the agent's --config-dir, or name its file with --join-token.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft machine token --for web-1 --service web | ssh web-1 'cat > /etc/weft.d/join.token'
  weft machine token --for gateway-2 --gateway mesh --datacenter dc2 > join.token
  weft machine token --for web-1 --service web --service cache --replace > join.token")]
pub(crate) struct Token {
    /// Node name that the machine gets
    #[arg(long = "for", value_name = "NODE")]
    node: String,
    /// Service that the machine may run, with its sidecar; may be given several times
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    service: Vec<ServiceArg>,
    /// Gateway that the machine may run: mesh, api, ingress or terminating, with its service name unless that is
    /// KIND-gateway; may be given several times
    #[arg(long, value_name = "KIND[=NAME]", value_parser = gateway)]
    gateway: Vec<(String, String)>,
    /// Time for which the token is valid, at most 24h
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    ttl: String,
    /// Allow the name of an existing node, whose place the token's user takes
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    http: HttpFlags,
}

/// Revoke the credentials, the certificates and the join token of a machine, and deregister its node
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft machine remove web-1 --wait")]
pub(crate) struct Remove {
    /// Node name of the machine
    #[arg(value_name = "NODE")]
    node: String,
    #[command(flatten)]
    revoke: super::connect::revocation::RevokeFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl Machine {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Token(token) => token.run(env).await,
            Self::List(query) => {
                query.print(env, MACHINES, "Error listing machines", |rows: &Vec<_>| table(rows)).await
            }
            Self::Remove(Remove { node, revoke, http }) => {
                let client = revoke.add_to(http.client(env)?);
                let sent = client.delete(format!("{MACHINES}/{}", encode_segment(node))).send().await;
                sent.context("Error removing the machine")?;
                output::print(&format!("Removed the machine {node}."))?;
                revoke.finish(&client).await
            }
        }
    }
}

impl Token {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let body = MachineTokenRequest {
            node: self.node.clone(),
            services: self.service.iter().map(|name| name.full(&client)).collect(),
            gateways: self
                .gateway
                .iter()
                .map(|(name, kind)| {
                    // Mesh gateways serve all namespaces.
                    (if kind == "mesh-gateway" { name.clone() } else { client.qualify(name) }, kind.clone())
                })
                .collect(),
            ttl: self.ttl.clone(),
            replace: self.replace,
        };
        let answer = client.post(MACHINES).json(json!(body)).read::<JoinTokenAnswer>().await;
        output::finish(&answer.context("Error creating a join token")?.token)
    }
}

/// The service name and the kind of a gateway.
fn gateway(text: &str) -> Result<(String, String), &'static str> {
    let (kind, name) = text.split_once('=').map_or((text, None), |(kind, name)| (kind, Some(name)));
    if !["mesh", "api", "ingress", "terminating"].contains(&kind) {
        return Err("expected mesh, api, ingress or terminating, optionally followed by =NAME");
    }
    let kind = format!("{kind}-gateway");
    Ok((name.unwrap_or(&kind).to_owned(), kind))
}

fn table(machines: &[MachineRow]) -> String {
    let row = |machine: &MachineRow| {
        let status = match (&machine.joined_at, &machine.token_expires_at) {
            (Some(at), _) => format!("joined at {}", output::time(at)),
            (None, until) => format!("may join until {}", output::time(until.as_deref().unwrap_or_default())),
        };
        [machine.node.clone(), machine.services.join(", "), status]
    };
    output::table_with_heading(["Node", "Services", "Status"], machines.iter().map(row))
}
