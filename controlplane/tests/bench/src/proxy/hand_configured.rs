//! Peers whose configuration is written here, not by weft, for comparison with proxies without mesh features. The two
//! sidecars use HTTP/2 (plain TLS for TCP) over mutual TLS 1.3, with certificates from the agent's CA.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use crate::http::Connection;

/// What the configuration of one sidecar names.
pub(super) struct Side {
    /// The caller's sidecar starts TLS, and the other one ends it.
    pub(super) is_caller: bool,
    pub(super) listen_port: u16,
    pub(super) upstream_port: u16,
    /// A PEM file with the certificate and its key.
    pub(super) certificate: PathBuf,
    pub(super) authority: PathBuf,
}

/// Writes the certificates of the caller's and the backend's sidecar.
pub(super) async fn sides(
    api: &mut Connection,
    [entry, public, backend]: [u16; 3],
    home: &Path,
) -> anyhow::Result<Vec<Side>> {
    let authority = home.join("authority.pem");
    std::fs::write(&authority, root(api).await?)?;
    let mut sides = Vec::new();
    for (service, listen_port, upstream_port) in [("caller", entry, public), ("callee", public, backend)] {
        let certificate = home.join(format!("{listen_port}.pem"));
        std::fs::write(&certificate, leaf(api, service).await?)?;
        let is_caller = listen_port == entry;
        sides.push(Side { is_caller, listen_port, upstream_port, certificate, authority: authority.clone() });
    }
    Ok(sides)
}

/// The root certificate of the mesh in PEM.
pub(super) async fn root(api: &mut Connection) -> anyhow::Result<String> {
    let (_, roots) = api.get("/v1/agent/connect/ca/roots").await?;
    text(&roots["Roots"][0], "RootCert").map(str::to_owned)
}

/// The certificate of a service and its key in PEM.
pub(super) async fn leaf(api: &mut Connection, service: &str) -> anyhow::Result<String> {
    let (_, leaf) = api.get(&format!("/v1/agent/connect/ca/leaf/{service}")).await?;
    Ok([text(&leaf, "CertPEM")?, text(&leaf, "PrivateKeyPEM")?].join("\n"))
}

pub(super) fn text<'a>(value: &'a Value, field: &str) -> anyhow::Result<&'a str> {
    value[field].as_str().with_context(|| format!("the agent's response has no field {field}"))
}
