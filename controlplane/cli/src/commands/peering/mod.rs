//! `weft peering`.

mod delete;
mod establish;
mod generate_token;
mod list;
mod read;

use weft_api::wire::peering::PeeringRow;

use crate::client::encode_segment;
use crate::env::Env;
use crate::failure::CommandResult;
use crate::output::joined;

/// Manage peerings with other clusters
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Peering {
    GenerateToken(generate_token::GenerateToken),
    Establish(establish::Establish),
    Read(read::Read),
    List(list::List),
    Delete(delete::Delete),
}

impl Peering {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::GenerateToken(generate) => generate.run(env).await,
            Self::Establish(establish) => establish.run(env).await,
            Self::Read(read) => read.run(env).await,
            Self::List(list) => list.run(env).await,
            Self::Delete(delete) => delete.run(env).await,
        }
    }
}

fn path(name: &str) -> String {
    format!("/v1/peering/{}", encode_segment(name))
}

/// The metadata of a peering as `key=value` pairs.
fn meta(peering: &PeeringRow) -> String {
    joined(peering.meta.iter().map(|(key, value)| format!("{key}={value}")), ",")
}
