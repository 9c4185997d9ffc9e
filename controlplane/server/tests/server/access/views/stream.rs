//! The event stream.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{register, token_with};
use crate::access::{ROOT, as_root, start};
use crate::support::Client;

struct Events(Lines<BufReader<TcpStream>>);

impl Events {
    /// Opens a stream as a browser does, which accepts gzip.
    async fn open(client: Client, query: &str) -> Self {
        let mut stream = TcpStream::connect(client.0).await.unwrap();
        let headers = "host: agent\r\nconnection: close\r\naccept-encoding: gzip";
        stream
            .write_all(format!("GET /v1/weft/stream?{query} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut lines = BufReader::new(stream).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
        Self(lines)
    }

    /// The topic of the next event; `None` at the end of the stream.
    async fn next(&mut self) -> Option<String> {
        loop {
            let line = timeout(Duration::from_secs(30), self.0.next_line()).await.unwrap().unwrap()?;
            if let Some(data) = line.strip_prefix("data: ") {
                return serde_json::from_str::<Value>(data).unwrap()["topic"].as_str().map(str::to_owned);
            }
        }
    }
}

#[tokio::test]
async fn a_stream_names_the_readable_topics_that_change_until_its_token_is_deleted() {
    let (agent, client, _dir) = start().await;
    let secret = token_with(&client, "keys", "key_prefix \"\" { policy = \"read\" }").await;
    let before = agent.store().current().index();
    as_root(&client, "PUT", "/v1/kv/missed", &json!(1)).await;
    let mut of_keys = Events::open(client, &format!("index={before}&token={secret}")).await;
    let mut of_root = Events::open(client, &format!("topics=intentions,acl&index={before}&token={ROOT}")).await;
    assert_eq!(of_keys.next().await.unwrap(), "kv");

    register(&client, &json!({"Name": "web"})).await;
    as_root(&client, "PUT", "/v1/connect/intentions/exact?source=a&destination=b", &json!({"Action": "deny"})).await;
    as_root(&client, "PUT", "/v1/kv/k", &json!(1)).await;
    assert_eq!(of_keys.next().await.unwrap(), "kv");
    assert_eq!(of_root.next().await.unwrap(), "intentions");

    let own = client.get(&format!("/v1/acl/token/self?token={secret}")).await.json();
    as_root(&client, "DELETE", &format!("/v1/acl/token/{}", own["AccessorID"].as_str().unwrap()), &Value::Null).await;
    as_root(&client, "PUT", "/v1/kv/k", &json!(2)).await;
    assert_eq!(of_keys.next().await, None);
    assert_eq!(of_root.next().await.unwrap(), "acl");

    let refused = client.get("/v1/weft/stream?topics=keys").await;
    assert!(refused.status == 400 && refused.body.contains("expected some of services,"), "{}", refused.body);
    agent.shutdown().await;
    assert_eq!(of_root.next().await, None);
}
