//! HAProxy as a sidecar, and the settings that it also has as a gateway.

use std::path::Path;
use std::process::{Command, Stdio};

use super::Protocol;
use super::hand_configured::Side;

pub(super) fn is_installed() -> bool {
    Command::new("haproxy").arg("-v").stdout(Stdio::null()).status().is_ok_and(|status| status.success())
}

/// Writes the configuration into `file`, and returns the command that starts HAProxy with it.
pub(super) fn command(protocol: Protocol, side: &Side, file: &Path) -> anyhow::Result<Command> {
    let between = if protocol == Protocol::Tcp { "" } else { "alpn h2" };
    let certificate = side.certificate.display();
    let authority = side.authority.display();
    let tls = format!("ssl crt {certificate} ca-file {authority} verify required {between}");
    let plain = if protocol == Protocol::Http2 { "proto h2" } else { "" };
    let (bind, server) = if side.is_caller { (plain, tls.as_str()) } else { (tls.as_str(), plain) };
    let bind = format!("{} {bind}", side.listen_port);
    let server = format!("{} {server}", side.upstream_port);
    let sections = format!(
        "frontend f
  bind 127.0.0.1:{bind}
  default_backend b
backend b
  server s 127.0.0.1:{server}
"
    );
    with_sections(protocol, &sections, file)
}

/// Like [`command`], with these frontends and backends.
pub(super) fn with_sections(protocol: Protocol, sections: &str, file: &Path) -> anyhow::Result<Command> {
    std::fs::write(file, configuration(protocol, sections))?;
    let mut command = Command::new("haproxy");
    command.arg("-db").arg("-f").arg(file);
    Ok(command)
}

fn configuration(protocol: Protocol, sections: &str) -> String {
    let mode = match protocol {
        Protocol::Http1 | Protocol::Http2 => "mode http\n  http-reuse always",
        Protocol::Tcp => "mode tcp",
    };
    format!(
        "global
  nbthread 1
  maxconn 8000
  ssl-default-bind-options ssl-min-ver TLSv1.3
  ssl-default-server-options ssl-min-ver TLSv1.3
defaults
  {mode}
  timeout connect 10s
  timeout client 300s
  timeout server 300s
{sections}"
    )
}
