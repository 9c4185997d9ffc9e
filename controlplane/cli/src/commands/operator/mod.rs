//! `weft operator`: administration of the cluster.

mod autopilot;
mod defaults;
mod join_secret;
pub(super) mod limits;
mod policy;
mod raft;
mod revived;

use clap::Subcommand;
use weft_client::env::Env;
use weft_client::failure::CommandResult;

/// Manage the cluster: Raft peers, Autopilot, defaults, the default intention policy and recovery
#[derive(Debug, Subcommand)]
pub(crate) enum Operator {
    #[command(subcommand)]
    Autopilot(autopilot::Autopilot),
    #[command(subcommand)]
    Policy(policy::Policy),
    #[command(subcommand)]
    Raft(raft::Raft),
    Defaults(defaults::Defaults),
    JoinSecret(join_secret::JoinSecret),
    Limits(limits::Limits),
    Revived(revived::Revived),
}

impl Operator {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Autopilot(autopilot) => autopilot.run(env).await,
            Self::Policy(policy) => policy.run(env).await,
            Self::Raft(raft) => raft.run(env).await,
            Self::Defaults(defaults) => defaults.run(env).await,
            Self::JoinSecret(secret) => secret.run(env).await,
            Self::Limits(limits) => limits.run(env).await,
            Self::Revived(revived) => revived.run(env).await,
        }
    }
}
