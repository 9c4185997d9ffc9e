//! UDP checks: critical only if the host reports that the port is closed.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::time::timeout;
use weft_net::dial;

use super::check_result::CheckResult;

/// How long to wait for the error of a closed UDP port. An open port need not answer.
const REFUSAL_MAX: Duration = Duration::from_secs(1);

pub(super) async fn run(address: &str, check_timeout: Duration) -> CheckResult {
    // Silence is a success, so the wait must end before the check times out. The other half is for the name lookup.
    match probe(address, REFUSAL_MAX.min(check_timeout / 2)).await {
        Ok(()) => CheckResult::passing(format!("UDP connect {address}: Success")),
        Err(error) => CheckResult::critical(error),
    }
}

async fn probe(address: &str, wait: Duration) -> Result<(), String> {
    let found = dial::resolve("udp", address).await?;
    let Some(target) = found.first().copied() else { return Err(format!("dial udp {address}: no address")) };
    let any: SocketAddr =
        if target.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
    let answer = async {
        let socket = UdpSocket::bind(any).await?;
        socket.connect(target).await?;
        socket.send(&[]).await?;
        // Both an answer and no answer mean that the UDP port is open.
        timeout(wait, socket.recv(&mut [0; 1])).await.unwrap_or(Ok(0))
    };
    let answer: std::io::Result<usize> = answer.await;
    answer.map(drop).map_err(|error| format!("read udp {target}: {}", dial::reason(&error)))
}
