//! Outgoing connections.
//!
//! ```text
//! auth methods, JWT keys ─> fetch ─┬─> http_client::send ─> dial, tls ─┬─> http_client::send_over
//!             HTTP checks, watches ┘                      command line ┘
//! ```

pub mod dial;
pub mod fetch;
pub mod http_client;
pub mod pem_files;
pub mod system_roots;
pub mod tls;
