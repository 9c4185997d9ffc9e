//! The static files of the web UI.

use std::fs;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use weft_server::Agent;
use weft_settings::Flags;

use crate::access::start;
use crate::support::Client;

async fn configured(settings: String) -> Agent {
    Agent::start(weft_settings::load(&Flags { hcl: vec![settings], ..Flags::ephemeral() }).unwrap()).await.unwrap()
}

/// The status line of the response to a GET request with one more header.
async fn status_with(client: Client, path: &str, header: &str) -> String {
    let mut stream = TcpStream::connect(client.0).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: agent\r\n{header}\r\n\r\n").as_bytes()).await.unwrap();
    let mut line = [0; 12];
    stream.read_exact(&mut line).await.unwrap();
    String::from_utf8_lossy(&line).into_owned()
}

#[tokio::test]
async fn every_address_of_a_page_gets_the_index_without_a_token() {
    let (agent, client, _dir) = start().await;
    for path in ["/", "/ui"] {
        let answer = client.get(path).await;
        assert!(answer.status == 302 && answer.headers.contains("location: /ui/\r"), "{}", answer.headers);
    }
    let index = client.get("/ui/").await;
    for header in ["content-type: text/html", "default-src 'self'", "nosniff", "no-cache", "no-referrer"] {
        assert!(index.headers.contains(header), "{header}: {}", index.headers);
    }
    assert_eq!(client.get("/ui/dc1/services/web.v2/instances").await.body, index.body);
    assert_eq!(status_with(client, "/ui/dc1/kv/a.js", "accept: text/html").await, "HTTP/1.1 200");
    assert_eq!(client.get("/ui/missing.js").await.status, 404);
    assert_eq!(client.call("PUT", "/ui/", "").await.status, 405);
    let tag = index.headers.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    assert_eq!(status_with(client, "/ui/", &format!("if-none-match: {tag}")).await, "HTTP/1.1 304");
    agent.shutdown().await;

    let agent = configured("ui = false".to_owned()).await;
    let client = Client::of(&agent);
    assert_eq!((client.get("/ui/").await.status, client.get("/").await.status), (404, 200));
    agent.shutdown().await;
}

#[tokio::test]
async fn a_directory_is_served_at_the_content_path_and_nothing_outside_it() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("ui");
    fs::create_dir(&dir).unwrap();
    let outside = root.path().join("outside.js");
    for (file, text) in [("index.html", "/ui/app.js"), ("app.js", "/ui/"), (".hidden.js", ""), ("../outside.js", "")] {
        fs::write(dir.join(file), text).unwrap();
    }
    std::os::unix::fs::symlink(&outside, dir.join("link.js")).unwrap();
    let agent = configured(format!("ui_config {{ content_path = \"a/mesh\" dir = {dir:?} }}")).await;
    let client = Client::of(&agent);
    assert_eq!(client.get("/a/mesh/dc1/nodes").await.body, "/a/mesh/app.js");
    assert_eq!(client.get("/a/mesh/app.js").await.body, "/ui/");
    for path in ["../outside.js", "%2e%2e%2foutside.js", ".hidden.js", "link.js", outside.to_str().unwrap()] {
        assert_eq!(client.get(&format!("/a/mesh/{path}")).await.status, 404, "{path}");
    }
    agent.shutdown().await;
}
