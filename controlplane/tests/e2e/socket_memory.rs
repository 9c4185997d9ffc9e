//! Downloads that the application does not read stay within the built-in proxy's budget for socket buffers.

use std::process::Command;

use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use weft_testkit::{Agent, SECOND, Scratch, Sidecar, callee, caller, free_port, until};

const DOWNLOADS: usize = 24;
const USAGE: &str = "server.limit_percent.socket_memory";

#[tokio::test(flavor = "multi_thread")]
async fn paused_downloads_stay_within_the_budget_and_resume() {
    let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = server.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = server.accept().await {
            tokio::spawn(async move { while stream.write_all(&vec![7; 1 << 20]).await.is_ok() {} });
        }
    });

    let scratch = Scratch::new();
    let agent = Agent::dev(&scratch).await;
    let upstream = free_port();
    agent.register(&callee("api", "api", port, free_port())).await;
    agent
        .register(&caller("web", free_port(), &json!([{ "DestinationName": "api", "LocalBindPort": upstream }])))
        .await;
    let address = agent.address();
    let [api, web] = ["api", "web"].map(|name| {
        let flags = ["--sidecar-for", name, "--state-dir=", "--max-socket-memory=2", "--http-addr", &address];
        Sidecar::own(scratch.path(), name, free_port(), &flags)
    });
    until("a call succeeds", 10 * SECOND, async || {
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", upstream)).await else { return false };
        stream.read_u8().await.is_ok()
    })
    .await;

    let before = web.memory();
    let mut part = vec![0; 4 << 20];
    let mut downloads = Vec::new();
    for _ in 0..DOWNLOADS {
        let mut stream = TcpStream::connect(("127.0.0.1", upstream)).await.unwrap();
        stream.read_exact(&mut part).await.unwrap();
        downloads.push(stream);
    }

    // The last growth of a buffer may not be counted yet.
    let sizes = receive_buffers_to(port);
    assert!(
        sizes.len() >= DOWNLOADS && sizes.iter().sum::<usize>() < (4 << 20) + sizes.len() * (128 << 10),
        "{sizes:?}"
    );
    assert!(api.stat(USAGE).await > 50);
    // Between built-in sidecars, a connection is an HTTP/2 stream, whose window is memory of the process.
    let grown = web.memory().saturating_sub(before);
    assert!(grown < DOWNLOADS as u64 * 1024, "{grown} KiB");

    for mut stream in downloads {
        stream.read_exact(&mut part).await.unwrap();
    }
    until("the budget is free again", 10 * SECOND, async || api.stat(USAGE).await < 50).await;
}

/// The kernel's sizes of the receive buffers of the connections to a port.
fn receive_buffers_to(port: u16) -> Vec<usize> {
    let listed = Command::new("ss").args(["-tnm", "dst", &format!("127.0.0.1:{port}")]).output().unwrap();
    let text = String::from_utf8(listed.stdout).unwrap();
    text.split(',').filter_map(|field| field.strip_prefix("rb")?.parse().ok()).collect()
}
