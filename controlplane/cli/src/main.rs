//! The `weft` binary: the agent, and all commands.
//!
//! ```text
//! argv -> argv::normalize -> Cli (clap) -> a command -> exit code
//! ```

mod argv;
mod changes;
mod cli;
mod client;
mod commands;
mod document;
mod env;
mod envoy_bootstrap;
mod failure;
mod figures;
mod folder;
mod impact;
mod input;
mod kv;
mod labels;
mod lock;
mod output;
mod process;
mod usage;
mod view;
mod wait;

use std::process::ExitCode;

use crate::env::Env;
use crate::usage::Parsed;

/// mimalloc speeds up the many small allocations of the agent.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let outcome = match usage::parse(std::env::args_os()) {
        Parsed::Run(cli) => cli.run(&Env::read()),
        Parsed::Answered(code) => Ok(code),
    };
    match outcome {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            eprintln!("{failure}");
            ExitCode::from(failure.code)
        }
    }
}
