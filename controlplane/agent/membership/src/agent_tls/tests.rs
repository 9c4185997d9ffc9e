//! Tests which agents a server accepts, and the errors at both ends if it refuses one. Uses real sockets and the
//! transport of weft-raft.

mod agents;
mod certificate_files;
mod join_secret;
mod keys;
mod support;
