//! The banner that an agent prints after its start.

use std::io::Write;
use std::net::SocketAddr;

use weft_model::catalog::Node;
use weft_settings::Config;

use crate::listeners::Addresses;
use crate::{REVISION, VERSION};

/// Prints the agent's start banner. Errors are ignored: standard output may be closed.
pub(crate) fn print(config: &Config, node: &Node, addresses: &Addresses) {
    drop(std::io::stdout().write_all(text(config, node, addresses).as_bytes()));
}

/// Formats the banner that the agent prints when it starts. Rows with an empty value are left out.
fn text(config: &Config, node: &Node, addresses: &Addresses) -> String {
    let port =
        |address: Option<SocketAddr>| address.map_or_else(|| "-1".to_owned(), |address| address.port().to_string());
    let storage = match &config.data_dir {
        Some(path) => path.display().to_string(),
        None => "in memory".to_owned(),
    };
    let server =
        if config.server { format!("true (Bootstrap: {})", config.cluster.expect == 1) } else { "false".to_owned() };

    let rows = [
        ("Version", format!("'{VERSION}'")),
        ("Revision", format!("'{REVISION}'")),
        ("Node ID", format!("'{}'", node.id)),
        ("Node name", format!("'{}'", node.name)),
        ("Datacenter", format!("'{}'", node.datacenter)),
        ("Server", server),
        (
            "Client Addr",
            format!(
                "[{}] (HTTP: {}, HTTPS: {}, gRPC: {}, gRPC-TLS: {}, DNS: {})",
                config.listen.http.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
                port(addresses.http),
                port(addresses.https),
                port(addresses.grpc),
                port(addresses.grpc_tls),
                port(addresses.dns.first().copied())
            ),
        ),
        ("Web UI", web_ui(config, addresses).unwrap_or_else(|| "''".to_owned())),
        ("Cluster Addr", addresses.server.clone()),
        ("Data", storage),
    ];

    let mut text = "==> weft agent running!\n".to_owned();
    for (name, value) in rows.iter().filter(|(_, value)| value != "''") {
        text.push_str(&format!("{name:>18}: {value}\n"));
    }
    text.push_str("\n==> Log data will now stream to standard error:\n\n");
    text
}

/// The URL of the web UI, if it is on.
fn web_ui(config: &Config, addresses: &Addresses) -> Option<String> {
    let path = config.http.ui.as_ref()?.content_path();
    let plain = addresses.http.map(|address| format!("http://{address}{path}"));
    plain.or_else(|| addresses.https.map(|address| format!("https://{address}{path}")))
}
