//! `weft services`: register services with the local agent, and remove them.

mod definitions;
mod deregister;
mod patch;
mod register;

use clap::Subcommand;
use weft_client::env::Env;
use weft_client::failure::CommandResult;

/// Register services with the agent, and deregister them
#[derive(Debug, Subcommand)]
pub(crate) enum Services {
    Register(Box<register::Register>),
    Patch(Box<patch::Patch>),
    Deregister(deregister::Deregister),
}

impl Services {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Register(register) => register.run(env).await,
            Self::Patch(patch) => patch.run(env).await,
            Self::Deregister(deregister) => deregister.run(env).await,
        }
    }
}
