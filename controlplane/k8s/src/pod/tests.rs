//! Pods from their admission to their registration.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::annotations as keys;
use super::injection::{Injection, Surroundings, inject};
use super::registration::{Registration, register};
use super::selection::ServiceIndex;
use super::*;
use crate::config::tests::{namespace, service};
use crate::endpoints::Pods;
use crate::kubernetes::{Key, Object};
use crate::testing::{cluster_of, compare, object, pod, repository, settings};

fn admit(pod: Object, namespace: &Value) -> Result<Injection, String> {
    let namespace = serde_json::from_value(namespace.clone()).unwrap();
    inject(pod, Surroundings { settings: &settings(), namespace: &namespace, account: None, controller_ca: "CA" })
}

pub(super) fn annotated(annotations: &Value) -> Object {
    let containers = json!([{"name": "app", "ports": [{"name": "http", "containerPort": 8080}]}]);
    serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": {"serviceAccountName": "web", "containers": containers}})).unwrap()
}

/// A namespace that may run mesh gateways.
fn with_gateways() -> Value {
    let mut shop = namespace("shop");
    shop["metadata"]["annotations"] = json!({"weft.internal/mesh-gateways": "true"});
    shop
}

#[test]
fn a_mesh_gateway_needs_the_namespace_of_the_installation_or_an_annotation() {
    let dir = repository().join("controlplane/k8s/testdata/injection");
    let gateway = object(&std::fs::read_to_string(dir.join("gateway.yaml")).unwrap());
    assert!(admit(gateway.clone(), &namespace(&settings().namespace)).is_ok());
    assert!(admit(gateway.clone(), &namespace("shop")).unwrap_err().contains("weft.internal/mesh-gateways=true"));
    // The controller decides again, because a pod can get its label after the webhook has seen it.
    let mut pod = admit(gateway, &with_gateways()).unwrap().pod.unwrap();
    (pod.spec["nodeName"], pod.status) = (json!("n1"), json!({"hostIP": "10.0.0.1", "podIP": "10.1.0.1"}));
    let cluster = cluster_of(vec![namespace("shop")]);
    let key = Key::new("shop", "a");
    assert!(register(&settings(), &cluster, [&ServiceIndex::default(); 2], &key, &Pod::read(&pod.to_typed())).is_err());
}

#[test]
fn pods_get_their_containers_and_instances() {
    for name in ["transparent", "envoy", "gateway", "own-gateway"] {
        let dir = repository().join("controlplane/k8s/testdata/injection");
        let given = object(&std::fs::read_to_string(dir.join(format!("{name}.yaml"))).unwrap());
        let Injection { pod: Some(mut injected), warnings } = admit(given, &with_gateways()).unwrap() else {
            panic!("{name}")
        };
        assert_eq!(admit(injected.clone(), &with_gateways()).unwrap().pod.unwrap(), injected, "a pod gets one proxy");
        let mut result = json!({"warnings": warnings, "metadata": injected.metadata, "spec": injected.spec});
        (injected.spec["nodeName"], injected.status) =
            (json!("n1"), json!({"hostIP": "10.0.0.1", "podIP": "10.1.0.1"}));
        let cluster = cluster_of(vec![with_gateways()]);
        let key = Key::new("shop", "a");
        let instances =
            register(&settings(), &cluster, [&ServiceIndex::default(); 2], &key, &Pod::read(&injected.to_typed()))
                .unwrap()
                .instances;
        result["instances"] =
            instances.iter().map(|instance| serde_json::from_str::<Value>(&instance.service).unwrap()).collect();
        compare(&dir.join(format!("{name}.golden.yaml")), &serde_saphyr::to_string(&result).unwrap());
    }
}

#[test]
fn a_pod_that_is_being_deleted_is_marked_whether_or_not_it_still_serves() {
    let cases = [(false, "False", [false, false]), (true, "True", [true, false]), (true, "False", [false, true])];

    for (is_deleted, ready, wanted) in cases {
        let mut pod = admit(annotated(&json!({})), &namespace("shop")).unwrap().pod.unwrap();
        pod.spec["nodeName"] = json!("n1");
        let conditions = json!([{"type": "Ready", "status": ready}]);
        pod.status = json!({"hostIP": "10.0.0.1", "podIP": "10.1.0.1", "conditions": conditions});
        if is_deleted {
            pod.metadata.deletion_timestamp = serde_json::from_value(json!("2027-01-01T00:00:00Z")).unwrap();
        }

        let pod = Pod::read(&pod.to_typed());
        let cluster = cluster_of(vec![namespace("shop")]);
        let registration = register(&settings(), &cluster, [&ServiceIndex::default(); 2], &Key::new("shop", "a"), &pod);
        let sidecar: Value = serde_json::from_str(&registration.unwrap().instances.last().unwrap().service).unwrap();
        assert_eq!(["weft-terminating", "weft-withdrawn"].map(|key| sidecar["Meta"][key] == "true"), wanted);
    }
}

#[test]
fn a_bad_annotation_is_refused_with_its_name() {
    for (key, value) in [
        (keys::INJECT, "enabled"),
        (keys::SERVICE, "api"),
        (keys::PORT, "https"),
        (keys::PORT, "70000"),
        (keys::UPSTREAMS, "db"),
        (keys::UPSTREAMS, "db:0"),
        (keys::UPSTREAMS, ":5432"),
        (keys::UPSTREAMS, "db.svc.Team.ns:5432"),
        (keys::TRANSPARENT, "yes"),
        (keys::EXCLUDE_INBOUND_PORTS, "1-5"),
        (keys::EXCLUDE_OUTBOUND_CIDRS, "10.0.0.0/8 --remove"),
        (keys::EXCLUDE_UIDS, "root"),
        (keys::MEMORY_LIMIT, "64MB"),
        (keys::CONCURRENCY, "0"),
        (keys::PROXY, "nginx"),
        (keys::GATEWAY_LIMITS, "max-connections=5"),
    ] {
        let error = admit(annotated(&json!({key: value})), &namespace("shop")).unwrap_err();
        assert!(error.starts_with(&format!("annotation {key}: ")), "{error}");
    }
    let error = admit(annotated(&json!({keys::UPSTREAMS: "db:http"})), &namespace("shop")).unwrap_err();
    assert_eq!(error, "the upstream db and the application both use the port 8080: choose another one");
}

#[test]
fn a_gateway_gets_only_limits_that_its_command_accepts() {
    for (limits, is_valid) in [
        ("header-timeout=24h\nmax-connections=0", true),
        ("header-timeout=0s", false),
        ("handshake-timeout=25h", false),
        ("max-connections=1,max-connections=2", false),
    ] {
        let mut shop = namespace("shop");
        shop["metadata"]["annotations"] = json!({keys::GATEWAY_LIMITS: limits});
        let mut gateway = annotated(&json!({keys::GATEWAY_PROXY: "weft"}));
        gateway.metadata.labels = Some([("weft.internal/gateway".to_owned(), "api".to_owned())].into());
        assert_eq!(admit(gateway, &shop).is_ok(), is_valid, "{limits}");
        assert!(admit(annotated(&json!({})), &shop).is_ok());
    }
}

#[test]
fn a_pod_that_would_bypass_its_proxy_is_refused() {
    let with = |field: &str, value: Value| {
        let mut pod = annotated(&json!({}));
        pod.spec["containers"][0][field] = value;
        admit(pod, &namespace("shop")).unwrap_err()
    };
    let gateway =
        object("{metadata: {labels: {weft.internal/gateway: mesh}}, spec: {serviceAccountName: a, containers: []}}");
    assert_eq!(admit(gateway, &with_gateways()).unwrap_err(), "expected a pod with containers");
    assert!(with("securityContext", json!({"runAsUser": 5995})).contains("bypass the proxy"));
}

#[test]
fn the_namespace_and_the_pod_decide_whether_it_gets_a_proxy() {
    let has_proxy = |pod: Object, namespace: &Value| admit(pod, namespace).unwrap().pod.is_some();
    let mut leaving = namespace("shop");
    let unlabelled = json!({"metadata": {"name": "shop"}});
    leaving["metadata"]["annotations"] = json!({keys::INJECT: "false"});
    let wants = |value: &str| annotated(&json!({keys::INJECT: value}));
    assert!(has_proxy(wants(""), &namespace("shop")) && has_proxy(wants(" True "), &leaving));
    assert!(
        !has_proxy(wants("false"), &namespace("shop"))
            && !has_proxy(annotated(&json!({})), &leaving)
            && !has_proxy(wants("true"), &unlabelled)
    );
    for (field, value) in [("hostNetwork", json!(true)), ("initContainers", json!([{"name": "linkerd-proxy"}]))] {
        let mut pod = wants("true");
        pod.spec[field] = value;
        let injection = admit(pod, &namespace("shop")).unwrap();
        assert!(injection.pod.is_none() && injection.warnings.len() == 1);
    }
}

#[test]
fn the_name_of_a_service_comes_from_the_account() {
    let name = |account: &str, of_account: Value, of_pod: Value, has_acls: bool| {
        let mut pod = annotated(&of_pod);
        let mut settings = settings();
        pod.spec["serviceAccountName"] = json!(account);
        settings.bootstrap_token = settings.bootstrap_token.filter(|_| has_acls);
        let account = serde_json::from_value(json!({"metadata": {"annotations": of_account}})).unwrap();
        Workload::read(&pod.to_typed()).unwrap().service(&settings, &Object::default(), Some(&account)).ok()
    };
    let none = json!({});
    let renamed = json!({keys::SERVICE_NAME: "shop"});
    let requested = json!({keys::SERVICE: "shop"});
    assert_eq!(name("web", none.clone(), none.clone(), true).unwrap(), "web");
    assert_eq!(name("web", renamed.clone(), requested.clone(), true).unwrap(), "shop");
    assert_eq!(name("default", renamed, none.clone(), true).unwrap(), "shop");
    assert_eq!(name("web", none.clone(), requested.clone(), false).unwrap(), "shop");
    assert_eq!(name("default", none.clone(), none.clone(), false).unwrap(), "app");
    for (account, of_pod) in
        [("web", requested), ("default", none.clone()), ("consul", none.clone()), ("a.b", none.clone())]
    {
        assert_eq!(name(account, none.clone(), of_pod, true), None, "{account}");
    }
}

/// Following each change gives the same registrations and groups as reading the last cluster alone.
#[test]
fn the_result_does_not_depend_on_the_way_to_a_cluster() {
    use rand::{RngExt as _, SeedableRng as _};
    let seed = std::env::var("WEFT_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    let settings = settings();
    let mut random = rand::rngs::StdRng::seed_from_u64(seed);
    let follow =
        |pods: &mut Pods, instances: &mut BTreeMap<_, Vec<crate::catalog::Instance>>, objects: &BTreeMap<_, Value>| {
            let readiness = pods.update(
                &settings,
                cluster_of(objects.values().cloned().collect()),
                |key, Registration { instances: own, .. }| {
                    if own.is_empty() {
                        instances.remove(key)
                    } else {
                        instances.insert(key.clone(), own)
                    };
                },
            );
            for (key, is_ready) in readiness {
                instances.get_mut(&key).into_iter().flatten().for_each(|instance| instance.set_ready(is_ready));
            }
        };
    let mut objects = BTreeMap::new();
    let mut pods = Pods::default();
    let mut instances = BTreeMap::new();
    for _ in 0..300 {
        let [space, name, app] = [["a", "b"], ["x", "y"], ["x", "y"]].map(|choices| choices[random.random_range(0..2)]);
        let object = match random.random_range(0..6) {
            0 => namespace(space),
            1 => service(space, name, &json!({"app": app})),
            2 => {
                json!({"kind": "ServiceAccount", "metadata": {"namespace": space, "name": name, "annotations": {keys::SERVICE_NAME: app}}})
            }
            _ => {
                let mut pod = pod(space, &random.random_range(0..4).to_string(), name, &json!({"app": app}));
                pod["status"]["conditions"][0]["status"] = json!(["True", "False"][random.random_range(0..2)]);
                pod
            }
        };

        let key =
            [&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"]].map(Value::to_string);
        if random.random_bool(0.25) {
            objects.remove(&key)
        } else {
            objects.insert(key, object)
        };
        for _ in 0..3 {
            follow(&mut pods, &mut instances, &objects);
            pods.expire();
        }
        let mut fresh = Pods::default();
        let mut expected = BTreeMap::new();
        follow(&mut fresh, &mut expected, &objects);
        assert!(instances == expected && pods.groups.pods.keys().eq(fresh.groups.pods.keys()), "WEFT_SEED={seed}");
    }
}

#[test]
fn only_a_new_port_of_a_running_pod_holds_callers_back() {
    let labels = json!({"app": "x"});
    let with_target = |port: u16| {
        let mut service = service("a", "x", &labels);
        service["spec"]["ports"] = json!([{"port": 80, "targetPort": port}]);
        let mut pod = pod("a", "x-1", "x", &labels);
        pod["metadata"]["annotations"][keys::SPARE_PORTS] = json!("true");
        pod["spec"]["containers"][0]["ports"] = json!([{"containerPort": 8080}, {"containerPort": 9090}]);
        cluster_of(vec![namespace("a"), pod, service])
    };
    for (targets, waits) in [([7070, 7070], false), ([7070, 8080], false), ([8080, 7070], true)] {
        let mut pods = Pods::default();
        for target in targets {
            pods.update(&settings(), with_target(target), |_, _| {});
        }
        assert_eq!(!pods.new_ports.is_empty(), waits, "{targets:?}");
    }
}
