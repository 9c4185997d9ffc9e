//! Servers read the usage of a Kubernetes controller from the keys that it writes.

use serde_json::{Value, json};
use weft_model::kv::{KvOp, KvVerb};
use weft_model::{Command, Timestamp};
use weft_policy::controller_limits::{Share, WebhookUsage, claims, claims_prefix, webhook_key, webhooks};
use weft_state::{State, StateView};

use crate::large_mesh::after;

#[test]
fn claims_are_counted_by_cluster_and_namespace() {
    assert_eq!(claims_prefix("east"), "weft-k8s/east/names/");

    let claim = |cluster: &str, name: &str, namespace: &str| {
        set(&(claims_prefix(cluster) + name), &json!({"claims": [{"namespace": namespace}]}))
    };
    let writes = [
        claim("east", "web", "shop"),
        claim("east", "api", "shop"),
        claim("east", "db", ""),
        claim("west", "web", "shop"),
    ];
    let state = after(&State::default(), writes);

    assert_eq!(claims(&StateView::new(&state)), [("east/shop".to_owned(), 2), ("west/shop".to_owned(), 1)].into());
}

#[test]
fn the_usage_of_webhooks_counts_until_it_is_out_of_date() {
    let usage = WebhookUsage { requests: Share { used: 9, max: 10 }, until: Timestamp(5), ..WebhookUsage::default() };
    let state = after(&State::default(), [set(&webhook_key("east"), &json!(usage))]);
    let view = StateView::new(&state);

    assert_eq!(webhooks(&view, Timestamp(4)), [("east".to_owned(), usage)].into());
    assert!(webhooks(&view, Timestamp(5)).is_empty());
}

fn set(key: &str, value: &Value) -> Command {
    Command::Kv(KvOp { value: value.to_string().into(), ..KvOp::new(KvVerb::Set, key) })
}
