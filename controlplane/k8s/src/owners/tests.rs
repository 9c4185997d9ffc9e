//! Who owns a name after the changes of a cluster.

use std::sync::Arc;

use serde_json::{Value, json};
use weft_model::settings::Release;
use weft_model::settings::installation::Installation;

use super::*;
use crate::config::tests::namespace;
use crate::testing::{cluster_of, documents, pod, settings};

/// A cluster with the owners that follow from those of an earlier one.
pub(crate) fn claimed(settings: &Settings, former: &Cluster, objects: Vec<Value>) -> Cluster {
    let cluster = cluster_of(objects);
    let mut owners = Owners::remaining(settings, &cluster, former.owners.claims.clone());
    let uses = uses::all(settings, &cluster, &owners);
    owners.record(settings, &uses, BTreeSet::new());
    owners.follow(&former.owners);
    Cluster { owners: Arc::new(owners), ..cluster }
}

fn enforcing() -> Settings {
    let mut settings = settings();
    settings.switches =
        Installation::new(Release::V0_1, [("enforceNameOwners".to_owned(), true.into())].into_iter().collect());
    settings
}

fn listing(name: &str, patterns: &str) -> Value {
    let mut namespace = namespace(name);
    namespace["metadata"]["annotations"] = json!({SERVICES_ANNOTATION: patterns});
    namespace
}

/// Those of the namespaces `a`, `b` and `c` that may use a name.
fn users(cluster: &Cluster, name: &str) -> String {
    ["a", "b", "c"].into_iter().filter(|it| cluster.may_configure(&enforcing(), it, name).is_ok()).collect()
}

#[test]
fn a_name_stays_with_its_first_namespace_until_that_is_deleted() {
    let settings = enforcing();
    let orders = |namespace| pod(namespace, "one", "orders", &json!({}));
    let first = claimed(&settings, &Cluster::default(), vec![namespace("a"), namespace("b"), orders("b")]);
    let second = claimed(&settings, &first, vec![namespace("a"), namespace("b"), orders("a")]);
    assert_eq!(["orders", "ORDERS", "orders-sidecar-proxy", "db"].map(|it| users(&second, it)), ["b", "b", "b", ""]);
    let third = claimed(&settings, &second, vec![namespace("a"), orders("a")]);
    assert_eq!(users(&third, "orders"), "a");
    assert_eq!([first, second, third].map(|cluster| cluster.owners.generation), [0, 0, 1]);
}

#[test]
fn the_most_specific_list_wins_over_claims() {
    let settings = enforcing();
    let running = pod("c", "one", "shop-web", &json!({}));
    let first = claimed(&settings, &Cluster::default(), vec![namespace("c"), running.clone()]);
    let objects = vec![listing("a", "shop-*, db"), listing("b", "Shop-API,\ndb"), listing("c", "*"), running];
    let second = claimed(&settings, &first, objects);
    assert_eq!(["shop-web", "shop-api", "db", "other"].map(|name| users(&second, name)), ["a", "b", "ab", ""]);
}

#[test]
fn in_an_upgraded_installation_pods_win_over_older_resources() {
    let resolver = documents("{kind: ServiceResolver, metadata: {namespace: b, name: db}}").remove(0);
    let objects = vec![namespace("b"), resolver, namespace("a"), pod("a", "one", "db", &json!({}))];
    let cluster = claimed(&settings(), &Cluster::default(), objects);
    assert_eq!((users(&cluster, "db").as_str(), cluster.may_configure(&settings(), "b", "db")), ("a", Ok(())));
}

#[test]
fn a_namespace_claims_a_limited_number_of_names() {
    let pods = (0..=CLAIMS_MAX).map(|number| pod("a", &format!("p{number}"), &format!("s{number}"), &json!({})));
    let cluster = claimed(&enforcing(), &Cluster::default(), pods.chain([namespace("a")]).collect());
    assert_eq!(cluster.owners.claims.len(), CLAIMS_MAX);
}
