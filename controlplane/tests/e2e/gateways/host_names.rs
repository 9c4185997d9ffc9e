//! A terminating gateway with the built-in proxy follows the addresses of a host name.

use std::fs;

use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use weft_testkit::{Agent, Host, ProxyKind, Scratch, caller, free_port, in_own_network};

use super::Client;

/// An HTTP server on all addresses that keeps its connections open, and answers with the address that was called.
async fn telling_its_address() -> u16 {
    let listener = TcpListener::bind("0.0.0.0:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{}", stream.local_addr().unwrap().ip());
            tokio::spawn(async move {
                let (reader, mut writer) = stream.split();
                let mut lines = BufReader::new(reader).lines();
                while let Some(line) = lines.next_line().await? {
                    if line.is_empty() {
                        writer.write_all(answer.as_bytes()).await?;
                    }
                }
                std::io::Result::Ok(())
            });
        }
    });
    port
}

#[tokio::test]
async fn requests_move_to_the_new_address_of_a_name_although_connections_stay_open() {
    if !in_own_network() {
        return;
    }
    let scratch = Scratch::new();
    let hosts = scratch.path().join("hosts");
    fs::write(&hosts, "127.0.0.2 bank.test\n").unwrap();
    Host::OWN.sh(&format!("mount --bind {hosts:?} /etc/hosts"));
    let agent = Agent::dev(&scratch).await;
    let port = free_port();
    let service = json!({ "Service": "bank", "Port": telling_its_address().await });
    agent.put("/v1/catalog/register", &json!({ "Node": "outside", "Address": "bank.test", "Service": service })).await;
    agent.write_config(&json!({ "Kind": "service-defaults", "Name": "bank", "Protocol": "http" })).await;
    agent
        .write_config(&json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [{ "Name": "bank" }] }))
        .await;
    agent.register(&caller("web", free_port(), &json!([{ "DestinationName": "bank", "LocalBindPort": port }]))).await;
    let _gateway = ProxyKind::Own.gateway(&scratch, &agent, "terminating", "out", free_port(), &[]).await;
    let _web = ProxyKind::Own.sidecar_for(&scratch, &agent, "web").await;

    let client = Client { port, host: "bank", ca: None };
    client.expect("/", "", "127.0.0.2").await;
    for address in ["127.0.0.3", "127.0.0.4"] {
        fs::write(&hosts, format!("{address} bank.test\n")).unwrap();
        client.expect("/", "", address).await;
    }
}
