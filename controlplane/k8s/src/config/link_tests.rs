//! Two linked controllers take turns with one set of config entries.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use weft_model::config_entry::{ConfigEntry, Kind, Protocol};
use weft_model::settings::Release;
use weft_model::{ConfigOp, Timestamp, TxnOp};
use weft_state::{State, StateView};

use super::entries::{Entries, EntryKey, Stored};
use super::tests::{mesh, namespace, service};
use super::{Plan, WriteResults, linked};
use crate::endpoints::Pods;
use crate::gateway_api::Certificates;
use crate::names::FAILOVER_ANNOTATION;
use crate::testing::{cluster_of, pod, settings};

#[derive(Default)]
struct World {
    /// The objects of each datacenter's cluster.
    clusters: BTreeMap<&'static str, Vec<Value>>,
    entries: BTreeMap<EntryKey, Value>,
    /// What has happened since the last change of a cluster.
    deleted: Vec<String>,
    faults: Vec<String>,
}

impl World {
    /// Replaces the objects of a cluster, and runs all controllers until nothing changes.
    fn set(&mut self, datacenter: &'static str, objects: Vec<Value>) {
        self.clusters.insert(datacenter, objects);
        self.deleted.clear();
        for _ in 0..8 {
            let before = (self.entries.clone(), self.clusters.clone());
            self.faults.clear();
            before.1.keys().for_each(|datacenter| self.round(datacenter));
            if before.0 == self.entries && before.1 == self.clusters {
                return;
            }
        }
        panic!("the controllers do not settle");
    }

    fn round(&mut self, datacenter: &str) {
        let mut settings = settings().with_release(Release::V0_5);
        settings.datacenter = datacenter.to_owned();
        settings.is_linked = true;

        let others = Vec::from_iter(self.clusters.keys().map(|name| json!({"Name": name})));
        let federation = crate::lenient::decode(&json!({"Role": "primary", "Others": others}));
        let read = |(key, document): (&EntryKey, &Value)| {
            (key.clone(), linked::read(document.clone(), &settings.owner(), &federation))
        };
        let stored: Stored = self.entries.iter().map(read).collect();

        let objects = self.clusters.get_mut(datacenter).unwrap();
        let cluster = cluster_of(objects.clone());
        let mut pods = Pods::default();
        pods.update(&settings, cluster.clone(), |_, _| {});
        let none = BTreeMap::new();
        let plan = Plan::new(&settings, &cluster, &pods.groups, &Certificates::new(), Entries::new(&stored, &none));

        self.entries.extend(plan.entries.writes(&settings).map(|(key, _, entry)| (key.clone(), entry)));
        for (key, ..) in plan.entries.deletions() {
            self.entries.remove(key);
            self.deleted.push(key.1.clone());
        }
        for change in &plan.remote_services {
            objects.retain(|object| object["metadata"]["name"] != change.key.name);
            objects.extend(change.manifest.clone().map(|mut manifest| {
                manifest["kind"] = json!("Service");
                manifest["metadata"]["namespace"] = json!(change.key.namespace);
                manifest["spec"]["clusterIP"] = json!("10.96.0.9");
                manifest
            }));
        }

        let updates = plan.updates(&WriteResults { refused: &none, deployed: &BTreeMap::new(), now: "now" });
        self.faults.extend(updates.into_iter().flat_map(|update| update.faults).map(|fault| fault.reason.to_owned()));
        self.faults.extend(plan.problems.into_iter().map(|problem| problem.message));
    }

    /// The targets of a Service in `dc1`, in the order of their failover.
    fn targets(&self, name: &str) -> Vec<String> {
        let operations = Vec::from_iter(self.entries.values().map(|document| {
            let entry = ConfigEntry::decode(document.clone()).unwrap();
            entry.validate().unwrap();
            TxnOp::Config(ConfigOp::Set { entry: entry.into(), cas: None })
        }));
        let state = State::default().with(&operations, Timestamp(0)).unwrap();

        let chain =
            mesh().port_chain(&StateView::new(&state), &format!("k8s_dc1_shop_{name}").into(), 80, Protocol::Http);
        let targets = chain.value.requests.as_ref().unwrap().all_targets();
        targets.map(|to| format!("{} {} {}", to.datacenter, to.service, to.subset.split('-').next().unwrap())).collect()
    }

    fn has_intentions(&self, name: &str) -> bool {
        self.entries.contains_key(&(Kind::ServiceIntentions, name.to_owned()))
    }
}

/// The namespace `shop` with a Service and a pod for each name. All pods have the account `backend`.
fn shop(names: &[&str]) -> Vec<Value> {
    let mut objects = vec![namespace("shop")];
    for name in names {
        let labels = json!({"app": name});
        let mut pod = pod("shop", name, "backend", &labels);
        pod["metadata"]["annotations"][crate::names::NAMESPACE_KEY] = json!("shop");
        objects.extend([service("shop", name, &labels), pod]);
    }
    objects
}

fn with_intention(action: &str) -> Vec<Value> {
    let spec = json!({"destination": {"name": "backend"}, "sources": [{"name": "web", "action": action}]});
    let resource =
        json!({"kind": "ServiceIntentions", "metadata": {"namespace": "shop", "name": "backend"}, "spec": spec});
    [shop(&["api"]), vec![resource]].concat()
}

#[test]
fn a_service_fails_over_to_the_pods_that_the_remote_service_selects() {
    let mut local = shop(&["api", "other"]);
    local[1]["metadata"]["annotations"] = json!({FAILOVER_ANNOTATION: "dc1, dc3/next, dc2"});

    let mut world = World::default();
    world.set("dc1", local.clone());
    assert!(
        world.faults[0].contains("no linked datacenter named \"dc3\" has the Service shop/next"),
        "{:?}",
        world.faults
    );

    world.set("dc2", shop(&["api"]));
    world.set("dc3", shop(&["next", "other"]));
    assert_eq!(world.faults, [""; 0]);
    assert_eq!(world.targets("api"), ["dc1 shop/backend api", "dc3 shop/backend next", "dc2 shop/backend "]);
    assert_eq!(world.targets("other-dc3"), ["dc3 shop/backend other"]);

    // Without local pods, the backend stays for their successors, and the protocol for the other clusters.
    local.retain(|object| object["kind"] != "Pod");
    world.set("dc1", local);
    assert_eq!(world.targets("api"), ["dc1 shop/backend api", "dc3 shop/backend next", "dc2 shop/backend "]);
    assert!(!world.deleted.contains(&"shop/backend".to_owned()));
}

#[test]
fn an_entry_stays_until_the_last_equal_resource_is_deleted() {
    let mut world = World::default();
    world.set("dc1", with_intention("deny"));
    world.set("dc2", with_intention("allow"));
    assert_eq!(world.faults, ["Conflicted"]);

    world.set("dc2", with_intention("deny"));
    assert_eq!(world.faults, [""; 0]);

    world.set("dc1", Vec::new());
    assert!(world.deleted.iter().all(|name| name.starts_with("k8s_")), "{:?}", world.deleted);
    world.set("dc2", shop(&["api"]));
    assert!(!world.has_intentions("shop/backend"));
}

#[test]
fn a_deleted_resource_is_not_handed_round_among_clusters_that_only_need_its_entry() {
    let spec = json!({"protocol": "http", "maxInboundConnections": 7});
    let resource =
        json!({"kind": "ServiceDefaults", "metadata": {"namespace": "shop", "name": "backend"}, "spec": spec});
    let key = (Kind::ServiceDefaults, "shop/backend".to_owned());

    for holders in [&["dc1"][..], &["dc2"], &["dc3"], &["dc1", "dc3"], &["dc3", "dc2"]] {
        let mut world = World::default();
        for datacenter in ["dc1", "dc2", "dc3"] {
            world.set(datacenter, shop(&["api"]));
        }
        for holder in holders {
            world.set(holder, [shop(&["api"]), vec![resource.clone()]].concat());
        }

        for holder in holders {
            assert_eq!(world.entries[&key]["MaxInboundConnections"], 7, "{holders:?}");
            world.set(holder, shop(&["api"]));
        }
        assert!(world.entries[&key]["MaxInboundConnections"].is_null(), "{holders:?}");
        assert_eq!(world.entries[&key]["Protocol"], "http");
    }
}

#[test]
fn a_namespace_that_one_cluster_closes_is_closed_in_all() {
    let mut closed = shop(&["api"]);
    closed[0]["metadata"]["annotations"] = json!({"weft.internal/default-policy": "deny"});

    for closing in ["dc1", "dc2"] {
        let mut world = World::default();
        world.set("dc1", shop(&["api"]));
        world.set("dc2", shop(&["api"]));
        assert!(world.has_intentions("shop/*"));

        world.set(closing, closed.clone());
        assert!(!world.has_intentions("shop/*"));
        assert!(world.faults[0].starts_with(&format!("calls need an intention, as in {closing}")));
    }
}

#[test]
fn a_detached_cluster_leaves_only_its_resources_behind() {
    let mut world = World::default();
    world.set("dc2", with_intention("deny"));
    world.set("dc1", shop(&["api"]));

    world.clusters.remove("dc2");
    world.set("dc1", world.clusters["dc1"].clone());
    assert_eq!(world.clusters["dc1"], shop(&["api"]));
    assert!(world.entries.keys().all(|(_, name)| !name.contains("dc2")));
    assert!(world.has_intentions("shop/backend") && world.has_intentions("shop/*"));

    world.set("dc1", with_intention("allow"));
    assert_eq!(world.faults, [""; 0]);
}

#[test]
fn the_writer_adds_the_protocols_of_other_clusters_which_get_no_timeout() {
    let mut with_database = shop(&["api"]);
    with_database[2]["spec"]["containers"][0]["ports"]
        .as_array_mut()
        .unwrap()
        .push(json!({"name": "sql", "containerPort": 5432}));

    let mut world = World::default();
    world.set("dc1", shop(&["api"]));
    world.set("dc2", with_database);
    assert_eq!(world.entries[&(Kind::ServiceDefaults, "shop/backend".to_owned())]["PortProtocols"]["sql"], "tcp");
    assert_eq!(world.entries[&(Kind::ServiceResolver, "k8s_dc2_shop_api".to_owned())]["RequestTimeout"], "-1s");
}

#[test]
fn a_rule_can_name_a_service_of_another_cluster_but_not_its_resolver() {
    let mut local = with_intention("deny");
    local[3]["spec"]["sources"][0]["name"] = json!("svc:batch");
    let redirect = json!({"redirect": {"service": "k8s_dc2_shop_batch", "namespace": "default"}});
    local.push(json!({"kind": "ServiceResolver", "metadata": {"namespace": "shop", "name": "mine"}, "spec": redirect}));
    let mut remote = shop(&["batch"]);
    remote[2]["spec"]["serviceAccountName"] = json!("jobs");

    let mut world = World::default();
    world.set("dc2", remote);
    world.set("dc1", local);
    assert_eq!(world.entries[&(Kind::ServiceIntentions, "shop/backend".to_owned())]["Sources"][0]["Name"], "shop/jobs");
    assert_eq!(world.faults, ["NotOwner"]);
}
