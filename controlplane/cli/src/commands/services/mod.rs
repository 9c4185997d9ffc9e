//! `weft services`: register services with the local agent, and remove them.

mod definitions;
mod deregister;
mod patch;
mod register;

use clap::Subcommand;

use crate::env::Env;
use crate::failure::CommandResult;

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
