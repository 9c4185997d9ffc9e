//! Ended ADS streams, including refused ones, leave no memory behind. This test has its own process, because it
//! measures the memory of the process.

use super::client::{BOTH, Client, node};
use super::server::Server;
use crate::support::set;
use weft_testkit::{SECOND, grpc_channel, in_own_process, until};
use weft_xds::source::StreamRefused;

#[tokio::test]
async fn ended_streams_release_their_memory() {
    if !in_own_process() {
        return;
    }
    let server = Server::start();
    server.source.set(set("cds/a=1>eds/a eds/a=1 lds/l=1"));
    server.source.refuse("denied", StreamRefused::Denied("no".into()));
    for protocol in BOTH {
        let channel = grpc_channel(server.address).await;
        let streams = async |count: usize| {
            for n in 0..count {
                let node = match n % 4 {
                    0 => None,
                    1 => Some(node("denied")),
                    _ => Some(node("web")),
                };
                let mut client = Client::open(channel.clone(), protocol, node, None).await;
                client.subscribe_all("cds").await;
                if n % 4 == 3 {
                    client.expect("cds a=1").await;
                }
            }
            until("all streams have ended", SECOND, async || server.ads.streams() == 0).await;
        };
        streams(1000).await;
        let before = resident_kib();
        streams(4000).await;
        let grown = resident_kib().saturating_sub(before);
        assert!(grown < 4096, "{protocol:?}: {grown} KiB more after 4000 streams");
        assert_eq!(server.source.subscribers(), 0);
        assert_eq!(server.ledger.totals().connected, 0);
        assert!(server.ledger.list().is_empty());
    }
}

fn resident_kib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}
