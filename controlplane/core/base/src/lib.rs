//! What agents, commands and the built-in proxy need of the operating system and of TLS, and that knows no service mesh.

pub mod backoff;
pub mod clock_jumps;
pub mod cloud_metadata;
pub mod recent;
pub mod secret_file;
pub mod tcp_sockets;
pub mod tls_signatures;
