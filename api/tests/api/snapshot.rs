//! Saving and restoring snapshots through the API: indexes only increase, and a damaged archive changes nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Request;
use futures::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use support::Agent;
use tokio::time::timeout;
use tower::ServiceExt as _;
use weft_host::SealKey;
use weft_model::Command;
use weft_model::feature::LEVEL;

use crate::support;

async fn save(agent: &Agent, query: &str) -> (u16, Bytes) {
    let request = Request::get(format!("/v1/snapshot{query}")).header("accept-encoding", "gzip");
    let response = agent.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let status = response.status().as_u16();
    if status == 200 {
        assert_eq!(response.headers()["content-type"], "application/x-gzip");
        assert!(response.headers().get("content-encoding").is_none(), "the archive is not compressed again");
        assert!(response.headers()["x-consul-index"].to_str().unwrap().parse::<u64>().unwrap() > 1);
    }
    (status, response.into_body().collect().await.unwrap().to_bytes())
}

async fn restore(agent: &Agent, archive: Vec<u8>) -> (u16, String) {
    let request = Request::put("/v1/snapshot").body(Body::from(archive)).unwrap();
    let response = agent.router.clone().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8_lossy(&body).into_owned())
}

async fn put(agent: &Agent, key: &str, value: &str) {
    assert_eq!(agent.send("PUT", &format!("/v1/kv/{key}"), &[], value).await.status, 200);
}

#[tokio::test]
async fn a_restore_brings_back_the_state_and_wakes_queries() {
    let agent = Agent::start().await;
    // The state must be larger than one chunk, so that the restore needs several Raft log entries.
    for n in 0..5 {
        put(&agent, &format!("large/{n}"), &"0123456789abcdef".repeat(32 * 1024)).await;
    }
    put(&agent, "k", "saved").await;
    let session = agent.put("/v1/session/create", json!({})).await.json()["ID"].as_str().unwrap().to_owned();
    agent.done(&format!("/v1/kv/lock?acquire={session}"), Value::Null).await;
    let (status, archive) = save(&agent, "").await;
    assert_eq!(status, 200);

    put(&agent, "k", "changed").await;
    put(&agent, "new", "x").await;
    agent.done(&format!("/v1/session/destroy/{session}"), Value::Null).await;
    let index = agent.get("/v1/kv/k").await.index();
    let watched = {
        let agent = agent.clone();
        tokio::spawn(async move { agent.get(&format!("/v1/kv/k?raw&index={index}&wait=60s")).await })
    };
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(restore(&agent, archive.to_vec()).await, (200, String::new()));
    let woken = timeout(Duration::from_secs(30), watched).await.unwrap().unwrap();
    assert_eq!(woken.text, "saved");
    assert!(woken.index() > index, "the index only increases");
    assert_eq!(agent.get("/v1/kv/new").await.status, 404);
    assert_eq!(agent.get("/v1/kv/lock").await.json()[0]["Session"], session.as_str());
    assert_eq!(agent.get(&format!("/v1/session/info/{session}")).await.json().as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn a_damaged_archive_changes_nothing() {
    let agent = Agent::start().await;
    put(&agent, "k", "saved").await;
    let archive = save(&agent, "").await.1.to_vec();
    put(&agent, "k", "newer").await;
    let before = Arc::clone(&agent.store.current());
    let mut flipped = archive.clone();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 1;
    for bad in [Vec::new(), b"garbage".to_vec(), archive[..archive.len() / 2].to_vec(), flipped] {
        let (status, text) = restore(&agent, bad).await;
        assert!(status == 500 && text.starts_with("failed "), "{status} {text}");
    }
    assert!(Arc::ptr_eq(&before, &agent.store.current()), "the state is unchanged, including its index");
    assert_eq!(restore(&agent, archive).await.0, 200);
}

#[tokio::test]
async fn a_state_in_an_unknown_format_is_refused() {
    let agent = Agent::start().await;
    put(&agent, "k", "mine").await;
    let mut archive = Vec::new();
    let meta = weft_snapshot::archive::Meta { version: 1, index: 5, ..Default::default() };
    weft_snapshot::archive::pack(&mut archive, meta, b"a state of another program".as_slice(), None).unwrap();
    let (status, text) = restore(&agent, archive).await;
    assert!(status == 500 && text.contains("but this version of weft supports only format"), "{text}");
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, "mine");
}

#[tokio::test]
async fn a_snapshot_that_a_server_cannot_read_yet_is_refused_and_names_the_server() {
    let agent = Agent::start().await;
    put(&agent, "k", "mine").await;
    let archive_of = |level| {
        let mut archive = Vec::new();
        let meta = weft_snapshot::archive::Meta { version: 1, index: 5, level, ..Default::default() };
        weft_snapshot::archive::pack(&mut archive, meta, agent.store.current().encode().as_slice(), None).unwrap();
        archive
    };
    let (status, text) = restore(&agent, archive_of(LEVEL)).await;
    assert!(status == 400 && text.contains("Upgrade n2 at 127.0.0.2:8300 (weft 0.1.0) first"), "{status} {text}");
    let (status, text) = restore(&agent, archive_of(LEVEL + 1)).await;
    assert!(status == 400 && text.contains("use a newer version of weft"), "{status} {text}");
    agent.store.propose(Command::Level(LEVEL)).await.unwrap();
    assert_eq!(restore(&agent, archive_of(LEVEL)).await, (200, String::new()));
}

#[tokio::test]
async fn an_interrupted_upload_changes_nothing() {
    let agent = Agent::start().await;
    put(&agent, "k", "saved").await;
    let archive = save(&agent, "").await.1;
    put(&agent, "k", "newer").await;
    let pieces = [Ok(archive.slice(..archive.len() - 10)), Err(std::io::Error::other("gone"))];
    let body = Body::from_stream(futures::stream::iter(pieces));
    let response = agent.router.clone().oneshot(Request::put("/v1/snapshot").body(body).unwrap()).await.unwrap();
    assert_eq!(response.status(), 400);
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, "newer");
}

#[tokio::test]
async fn a_cluster_with_a_join_secret_encrypts_its_snapshots() {
    let agent = Agent::start().await;
    let set = |secrets: &[&str]| {
        let keys = secrets.iter().map(|secret| SealKey::of_join_secret(secret.as_bytes()).unwrap()).collect();
        *agent.seal_keys.lock().unwrap() = keys;
    };
    set(&["one", "old"]);
    put(&agent, "k", "saved").await;
    let archive = save(&agent, "").await.1.to_vec();
    put(&agent, "k", "newer").await;
    for others in [&["two", "old"][..], &[]] {
        set(others);
        let (status, text) = restore(&agent, archive.clone()).await;
        assert!(status == 500 && text.contains("join secret"), "{text}");
    }
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, "newer");
    set(&["two", "one"]);
    assert_eq!(restore(&agent, archive).await.0, 200);
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, "saved");
}

#[tokio::test]
async fn without_a_leader_only_a_stale_snapshot_can_be_saved() {
    let agent = Agent::start().await;
    agent.leads.store(false, SeqCst);
    assert_eq!(save(&agent, "").await.0, 500);
    assert_eq!(save(&agent, "?stale").await.0, 200);
}

#[tokio::test]
async fn a_large_upload_is_read_to_its_end_only_if_it_begins_as_an_archive() {
    let agent = Agent::start().await;
    // Random text keeps the archive large.
    let value = String::from_iter((0..8000).map(|_| uuid::Uuid::new_v4().to_string()));
    put(&agent, "k", &value).await;
    let (_, archive) = save(&agent, "").await;
    assert!(archive.len() > 100_000);
    put(&agent, "k", "changed").await;

    let upload = async |body: Body| {
        let request = Request::put("/v1/snapshot").body(body).unwrap();
        let response = timeout(Duration::from_secs(10), agent.router.clone().oneshot(request)).await.unwrap().unwrap();
        String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().into()).unwrap()
    };
    let in_pieces = |bytes: &[u8]| {
        let pieces = Vec::from_iter(bytes.chunks(4096).map(Bytes::copy_from_slice));
        stream::iter(pieces).map(Ok::<_, std::io::Error>)
    };

    let refusal = upload(Body::from_stream(in_pieces(value.as_bytes()).chain(stream::pending()))).await;
    assert!(refusal.contains("gzip: invalid header"), "{refusal}");
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, "changed");

    assert_eq!(upload(Body::from_stream(in_pieces(&archive))).await, "");
    assert_eq!(agent.get("/v1/kv/k?raw").await.text, value);
}
