//! Outgoing connections: TLS client configurations with their trusted CAs, and the HTTP client.

pub mod dial;
pub mod fetch;
pub mod pem_files;
pub mod system_roots;
pub mod tls;
