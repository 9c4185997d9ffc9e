//! Outgoing connections: TLS client configurations with their trusted CAs, and the HTTP client.

pub mod http_client;
pub mod pem_files;
pub mod system_roots;
pub mod tls;
