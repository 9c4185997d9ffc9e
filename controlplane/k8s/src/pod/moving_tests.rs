//! What lets a running application move in: the defaults of new installations, and proxies on the nodes.

use serde_json::{Value, json};
use weft_model::catalog::{PERMISSIVE_META, REDIRECTED_PORTS_META};
use weft_model::settings::Release;

use super::injection::{Surroundings, enrol, inject};
use super::registration::register;
use super::selection::ServiceIndex;
use super::tests::annotated;
use super::{NodeState, Pod, REDIRECT_CONTAINER, annotations as keys};
use crate::config::destinations::app_protocol;
use crate::config::tests::{namespace, service};
use crate::kubernetes::{Key, Object};
use crate::openings::Opening;
use crate::settings::Settings;
use crate::testing::{cluster_of, items, text};

fn since(began: Release) -> Settings {
    let mut settings = crate::testing::settings().with_release(began);
    (settings.inject.node_proxies, settings.inject.cni_namespace) = (true, Some("weft".to_owned()));
    settings
}

fn admitted(settings: &Settings, namespace: &Value, pod: Object, is_running: bool) -> Result<Object, String> {
    let namespace = &serde_json::from_value(namespace.clone()).unwrap();
    let around = Surroundings { settings, namespace, account: None, controller_ca: "CA" };
    Ok(if is_running { enrol(pod, around) } else { inject(pod, around) }?.pod.unwrap())
}

/// The registration of the sidecar, if the pod has one.
fn sidecar(settings: &Settings, namespace: &Value, mut pod: Object) -> Option<Value> {
    let addresses = json!([{"ip": "10.1.0.1"}, {"ip": "fd00::1"}]);
    (pod.spec["nodeName"], pod.status) =
        (json!("n1"), json!({"hostIP": "10.0.0.1", "podIP": "10.1.0.1", "podIPs": addresses}));
    let cluster = cluster_of(vec![namespace.clone()]);
    let key = Key::new("shop", "a");
    let registration =
        register(settings, &cluster, [&ServiceIndex::default(); 2], &key, &Pod::read(&pod.to_typed())).unwrap();
    registration.instances.last().map(|instance| serde_json::from_str(&instance.service).unwrap())
}

#[test]
fn only_the_installation_and_the_namespace_allow_plain_text() {
    for (began, annotation, is_permissive) in [
        (Release::V0_3, None, true),
        (Release::V0_3, Some("strict"), false),
        (Release::V0_3, Some("Permissive"), false),
        (Release::V0_2, None, false),
        (Release::V0_2, Some("permissive"), true),
    ] {
        let settings = since(began);
        let mut shop = namespace("shop");
        shop["metadata"]["annotations"] =
            annotation.into_iter().map(|it| (Opening::PLAIN_TEXT.annotation, it)).collect();
        let forged = json!({format!("{}{PERMISSIVE_META}", keys::META_PREFIX): "true", Opening::PLAIN_TEXT.annotation: "permissive"});
        let sidecar =
            sidecar(&settings, &shop, admitted(&settings, &shop, annotated(&forged), false).unwrap()).unwrap();
        assert_eq!(sidecar["Meta"][PERMISSIVE_META] == "true", is_permissive, "{began:?} {annotation:?}");
        assert_eq!(sidecar["TaggedAddresses"]["lan_ipv6"]["Address"], "fd00::1");
    }
}

#[test]
fn the_name_of_a_port_declares_its_protocol_in_new_installations() {
    for (began, port, expected) in [
        (Release::V0_3, json!({"name": "http"}), Some("http")),
        (Release::V0_3, json!({"name": "http2-api"}), Some("http2")),
        (Release::V0_3, json!({"name": "grpc-web"}), Some("grpc")),
        (Release::V0_3, json!({"name": "https"}), None),
        (Release::V0_3, json!({"name": "httpd"}), None),
        (Release::V0_3, json!({"name": "http", "appProtocol": "tcp"}), None),
        (Release::V0_2, json!({"name": "http"}), None),
    ] {
        let mut service = service("shop", "web", &json!({}));
        service["spec"]["ports"][0] = port.clone();
        service["spec"]["ports"][0]["port"] = json!(80);
        assert_eq!(
            app_protocol(&since(began), &serde_json::from_value::<Object>(service).unwrap().into_typed(), 80),
            expected,
            "{port}"
        );
    }
}

#[test]
fn prometheus_is_sent_to_the_merged_metrics_in_new_installations() {
    let scraped = json!({"prometheus.io/scrape": "true", "prometheus.io/port": "8080"});
    for (began, port) in [(Release::V0_3, "20298"), (Release::V0_2, "8080")] {
        let pod = admitted(&since(began), &namespace("shop"), annotated(&scraped), false).unwrap();
        assert_eq!(pod.annotation("prometheus.io/port"), Some(port));
    }
}

#[test]
fn a_running_pod_joins_with_an_unchanged_spec_and_a_new_one_waits_for_its_proxy() {
    let settings = since(Release::V0_3);
    let mut shop = namespace("shop");
    let given = annotated(&json!({}));
    shop["metadata"]["labels"]["weft.internal/inject"] = json!("node");
    let new = admitted(&settings, &shop, given.clone(), false).unwrap();
    let added: Vec<_> = items(&new.spec["initContainers"]).iter().map(|it| text(&it["name"])).collect();
    assert_eq!((added, NodeState::of(&new)), (vec![REDIRECT_CONTAINER], Some(NodeState::Joined)));

    let mut job = given.clone();
    job.spec["restartPolicy"] = json!("Never");
    assert_eq!(NodeState::of(&admitted(&settings, &shop, job, false).unwrap()), None);

    let mut running = admitted(&settings, &shop, given.clone(), true).unwrap();
    assert_eq!(running.spec, given.spec);
    let is_redirected =
        |pod: &Object| sidecar(&settings, &shop, pod.clone()).map(|it| it["Meta"][REDIRECTED_PORTS_META] == "8080");
    assert_eq!(is_redirected(&running), Some(false));
    for (state, expected) in [(NodeState::Joined, Some(true)), (NodeState::Left, None)] {
        running.metadata.annotations.as_mut().unwrap().insert(keys::NODE_STATE.to_owned(), state.as_str().to_owned());
        assert_eq!(is_redirected(&running), expected);
    }

    let mut with_own_users = given;
    with_own_users.spec["hostUsers"] = json!(false);
    for pod in [annotated(&json!({keys::PROXY: "envoy"})), with_own_users] {
        let refusal = admitted(&settings, &shop, pod, true).unwrap_err();
        assert!(refusal.contains("restart the pod"), "{refusal}");
    }
}

#[test]
fn a_lost_label_does_not_open_a_closed_namespace() {
    let leaves = |mode: &str, own: Value| {
        let shop = json!({"metadata": {"name": "shop", "annotations": {Opening::PLAIN_TEXT.annotation: mode}}});
        let shop = serde_json::from_value(shop).unwrap();
        crate::enrolment::leaves(&since(Release::V0_3), &shop, &Pod::read(&annotated(&own).to_typed())).ok()
    };
    let found = [
        leaves("strict", json!({})),
        leaves("permissive", json!({})),
        leaves("strict", json!({keys::INJECT: "false"})),
    ];
    assert_eq!(found, [None, Some(true), Some(true)]);
}

#[test]
fn an_upgrade_adds_no_container_to_a_pod_with_envoy() {
    for (began, has_prober) in [(Release::V0_3, false), (Release::V0_4, true)] {
        let pod = annotated(&json!({"weft.internal/proxy": "envoy"}));
        let pod = admitted(&since(began), &namespace("shop"), pod, false).unwrap();
        assert_eq!(items(&pod.spec["initContainers"]).iter().any(|added| added["name"] == "weft-prober"), has_prober);
    }
}
