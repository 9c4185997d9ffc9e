//! The entries of mirrored namespaces, and of those that move.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::Kind;
use weft_model::{ConfigOp, Timestamp, TxnOp};
use weft_state::State;

use super::entries::{Entries, EntryKey, Stored, StoredEntry};
use super::tests::{namespace, service};
use super::{Plan, kinds, progress};
use crate::cluster::Cluster;
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::kubernetes::{items, text};
use crate::names::NAMESPACE_KEY;
use crate::owners::tests::claimed;
use crate::settings::Settings;
use crate::testing::{documents, pod, settings};

const RESOURCES: &str = "
{kind: ServiceIntentions, metadata: {namespace: shop, name: api},
 spec: {destination: {name: api}, sources: [{name: web, action: allow}, {name: bank, action: allow}]}}
---
{kind: ServiceResolver, metadata: {namespace: shop, name: api},
 spec: {defaultSubset: v1, subsets: {v1: {onlyPassing: true}}, failover: {'*': {datacenters: [dc2]}}}}
---
{kind: HTTPRoute, metadata: {namespace: shop, name: api},
 spec: {parentRefs: [{group: '', kind: Service, name: api}], rules: [{backendRefs: [{name: api, port: 80}]}]}}
---
{kind: ServiceIntentions, metadata: {namespace: bank, name: bank},
 spec: {destination: {name: bank}, sources: [{name: '*', action: allow}, {name: web, action: deny}]}}
---
{kind: ServiceIntentions, metadata: {namespace: weft, name: all}, spec: {destination: {name: '*'}, sources: [{name: audit, action: allow}]}}";

fn new() -> Settings {
    Settings { is_new: true, ..settings() }
}

/// `shop` has this label, and pods that are mirrored or not. `bank` stays in `default`.
fn next(former: &Cluster, label: &str, pods: &[bool], resources: &str) -> Cluster {
    let mut objects =
        vec![namespace("shop"), namespace("bank"), namespace("weft"), pod("bank", "a", "bank", &json!({}))];
    objects[0]["metadata"]["labels"][NAMESPACE_KEY] = json!(label);
    objects[1]["metadata"]["labels"][NAMESPACE_KEY] = json!("default");
    for (name, is_mirrored) in pods.iter().flat_map(|it| [("api", *it), ("web", *it)]) {
        let mut pod = pod("shop", &format!("{name}-{is_mirrored}"), name, &json!({"app": name}));
        pod["metadata"]["annotations"][NAMESPACE_KEY] = json!(if is_mirrored { "shop" } else { "" });
        objects.push(pod);
    }
    objects.push(service("shop", "api", &json!({"app": "api"})));
    claimed(&new(), former, [objects, documents(resources)].concat())
}

/// The wanted entries, which the servers must accept together.
fn entries(cluster: &Cluster) -> BTreeMap<EntryKey, Value> {
    let (settings, mut pods, stored, none) = (new(), Pods::default(), Stored::new(), BTreeMap::new());
    pods.update(&settings, cluster.clone(), |_, _| {});
    let plan = Plan::new(&settings, cluster, &pods.groups, &Certificates::new(), Entries::new(&stored, &none));
    let all: BTreeMap<_, _> = plan.entries.wanted.into_iter().map(|(key, entry)| (key, entry.fields)).collect();
    let set = |((kind, name), mut fields): (EntryKey, Value)| {
        fields["Name"] = json!(name);
        let entry = kinds::checked(kind, fields.as_object().unwrap().clone()).unwrap();
        TxnOp::Config(ConfigOp::Set { entry: entry.into(), cas: None })
    };
    State::default().with(&all.clone().into_iter().map(set).collect::<Vec<_>>(), Timestamp(0)).unwrap();
    all
}

/// Each destination with its sources; `!` marks a denial.
fn intentions(cluster: &Cluster) -> Vec<String> {
    let line = |((_, name), fields): (EntryKey, Value)| {
        let source = |it: &Value| format!("{}{}", if it["Action"] == "deny" { "!" } else { "" }, text(&it["Name"]));
        let mut sources: Vec<_> = items(&fields["Sources"]).iter().map(source).collect();
        sources.sort();
        format!("{name}: {}", sources.join(" "))
    };
    entries(cluster).into_iter().filter(|(key, _)| key.0 == Kind::ServiceIntentions).map(line).collect()
}

#[test]
fn a_moving_service_has_both_names_until_the_move_ends() {
    let before = next(&Cluster::default(), "default", &[false], RESOURCES);
    let mut cluster = before.clone();
    let steps =
        [("mirror", &[false][..]), ("mirror", &[false, true]), ("default", &[false, true]), ("mirror", &[true])];
    for (label, pods) in steps {
        cluster = next(&cluster, label, pods, RESOURCES);
        let both = [
            "*: audit",
            "api: bank shop/web web",
            "bank: !shop/web !web * shop/*",
            "shop/*: audit",
            "shop/api: bank shop/web web",
        ];
        assert_eq!(intentions(&cluster), both, "{label} {pods:?}");
        let all = entries(&cluster);
        for (name, other) in [("api", "shop/api"), ("shop/api", "api")] {
            let targets = &all[&(Kind::ServiceResolver, name.to_owned())]["Failover"]["v1"]["Targets"];
            assert_eq!(
                [&targets[0]["Service"], &targets[0]["ServiceSubset"], &targets[1]["Datacenter"]],
                [other, "v1", "dc2"]
            );
            assert!(all.contains_key(&(Kind::ServiceRouter, name.to_owned())));
        }
    }
    assert_eq!(entries(&next(&cluster, "default", &[false], RESOURCES)), entries(&before));
    let ended = next(&cluster, "mirror-only", &[true], RESOURCES);
    assert_eq!(intentions(&ended), ["*: audit", "bank: !web *", "shop/api: shop/bank shop/web"]);
    assert_eq!(entries(&ended), entries(&next(&Cluster::default(), "mirror", &[true], RESOURCES)));
    assert!(["shop", "bank"].iter().all(|namespace| ended.may_configure(&new(), namespace, "api").is_err()));
}

#[test]
fn the_check_lists_what_needs_the_former_names() {
    let cluster = next(&next(&Cluster::default(), "default", &[false], RESOURCES), "mirror", &[false], RESOURCES);
    let foreign = StoredEntry::read(&json!({"Name": "db", "Sources": [{"Name": "api"}]}), "k8s_dc1");
    assert_eq!(
        progress::lines(&new(), &cluster, &[((Kind::ServiceIntentions, "db".to_owned()), foreign)].into()).join("\n"),
        "shop: restart the pods that have their former names: api-false, 2 in all
shop: the service-intentions db, which this cluster has not written, names default/api: write it for shop/api before pods restart
shop: ServiceIntentions bank/bank names default/*: write it for shop/* before the move ends
shop: ServiceIntentions bank/bank names default/web: write it for shop/web before the move ends
shop: in ServiceIntentions shop/api, bank will mean shop/bank: add its namespace before the move ends
shop: ServiceIntentions weft/all names default/*: write it for shop/* before the move ends"
    );
}

#[test]
fn no_resource_writes_an_entry_outside_its_namespace() {
    let planned = |resources: &str| entries(&next(&Cluster::default(), "mirror", &[true], resources));
    let names =
        ["other/db", "Other/db", " other/db", "other/*", "*/*", "default/*", "default/k8s_dc1_a_b", "default/other/db"];
    for (name, from) in names.iter().flat_map(|name| [(name, "shop"), (name, "bank")]) {
        for (kind, spec) in [
            ("ServiceIntentions", format!("destination: {{name: '{name}'}}, sources: [{{name: a, action: allow}}]")),
            ("ServiceResolver", format!("name: '{name}'")),
            ("TerminatingGateway", format!("services: [{{name: '{name}'}}]")),
        ] {
            let resource = format!("{{kind: {kind}, metadata: {{namespace: {from}, name: a}}, spec: {{{spec}}}}}");
            assert_eq!(planned(&resource), planned(""), "{resource}");
        }
    }
}
