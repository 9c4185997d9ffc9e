//! Long work holds up no write and no small read.

use std::pin::pin;
use std::sync::Arc;

use futures::poll;
use serde_json::json;
use tokio::sync::{RwLock, mpsc};
use weft_host::pool::Queue;

use crate::support::Agent;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_large_lists_wait_while_the_pool_is_busy() {
    let agent = Agent::start().await;
    for number in 0..300 {
        agent.done(&format!("/v1/kv/many/{number}"), json!(1)).await;
    }
    let gate = Arc::new(RwLock::new(()));
    let (begun, mut has_begun) = mpsc::channel(1);
    let closed = gate.write().await;
    for _ in 0..(std::thread::available_parallelism().unwrap().get() / 2).max(1) {
        let gate = Arc::clone(&gate);
        let begun = begun.clone();
        tokio::spawn(Queue::Lists.run(move || {
            begun.blocking_send(()).unwrap();
            drop(gate.blocking_read());
        }));
        has_begun.recv().await;
    }
    let mut large = pin!(agent.get("/v1/kv/many?recurse"));
    assert!(poll!(&mut large).is_pending());
    agent.done("/v1/kv/many/last", json!(1)).await;
    assert_eq!(agent.get("/v1/kv/many/l?keys").await.json(), json!(["many/last"]));
    drop(closed);
    assert_eq!(large.await.json().as_array().unwrap().len(), 301);
}
