//! Finds the ports of this network namespace that serve a client without a certificate beyond loopback.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use weft_testkit::{SECOND, any_server};

use super::ADDRESS;

const GOSSIP_PORTS: [u16; 2] = [8301, 8302];

/// The preface of HTTP/2 with an empty SETTINGS frame. A server of HTTP/1 answers it too.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const SETTINGS_FRAME: u8 = 4;

/// The states of sockets in `/proc/net`.
const LISTENING: &str = "0A";
const UNCONNECTED: &str = "07";

/// 127.0.0.1 and ::1 in `/proc/net`. A socket there may have the same port as another listener at [`ADDRESS`].
const LOOPBACK: [&str; 2] = ["0100007F", "00000000000000000000000001000000"];

pub(super) async fn open_ports() -> BTreeSet<u16> {
    let dns_ports = ports("udp", UNCONNECTED);
    let mut open = BTreeSet::new();
    for port in ports("tcp", LISTENING).into_iter().filter(|port| !GOSSIP_PORTS.contains(port)) {
        let Ok(stream) = TcpStream::connect((ADDRESS, port)).await else {
            continue;
        };
        if dns_ports.contains(&port) || answers(stream).await || answers_over_tls(port).await {
            open.insert(port);
        }
    }
    open
}

fn ports(protocol: &str, state: &str) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    for family in ["", "6"] {
        let table = std::fs::read_to_string(format!("/proc/net/{protocol}{family}")).unwrap_or_default();
        for line in table.lines() {
            let columns: Vec<_> = line.split_whitespace().collect();
            if columns[3] == state {
                let (address, port) = columns[1].split_once(':').unwrap();
                if !LOOPBACK.contains(&address) {
                    ports.insert(u16::from_str_radix(port, 16).unwrap());
                }
            }
        }
    }
    ports
}

async fn answers_over_tls(port: u16) -> bool {
    let mut config = any_server(None);
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect((ADDRESS, port)).await.unwrap();
    let handshake = TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("localhost").unwrap(), stream);
    match handshake.await {
        Ok(stream) => answers(stream).await,
        Err(_) => false,
    }
}

async fn answers(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> bool {
    let mut answer = [0; 5];
    let exchange = async {
        stream.write_all(PREFACE).await?;
        stream.read_exact(&mut answer).await
    };
    let exchanged = timeout(60 * SECOND, exchange).await.expect("the port answers or closes the connection");
    exchanged.is_ok() && (&answer == b"HTTP/" || answer[3] == SETTINGS_FRAME)
}
