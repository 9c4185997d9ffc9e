//! Compatibility with released versions: their data directories, snapshots, API routes, commands, flags and
//! configuration keys still work.
//!
//! Each folder beside this file is named after a released commit and has recorded files of its binary:
//!
//! - `data.tar.gz`: a data directory; `state.txt`: the index and the hash of its state, for a test of weft-raft
//! - `backup.snap`: a snapshot of the same state
//! - `answers.json`: the API responses for this state
//! - `routes.txt`: the routes of the REST API with their parameters
//! - `commands.txt`: the commands with their flags; `hidden.txt`: those that the help does not list, written by hand
//! - `keys.txt`: the configuration keys
//!
//! `scripts/keep-release.sh COMMIT` records another version. `fill.json` lists the requests that write and read the
//! state.
#![allow(clippy::unwrap_used)]

mod commands;
mod defaults;
mod record;
mod recorded;
mod stored;
mod surface;
