//! Predictions for a small cluster.

use serde_json::{Value, json};

use super::{Proposal, default_settings, without_cluster};
use crate::gateway_api::Certificates;
use crate::testing::{compare, documents, repository};

#[test]
fn the_default_settings_are_those_of_the_chart() {
    let written: Value = serde_json::from_str(&crate::testing::default_settings_of_chart()).unwrap();
    let path = repository().join("controlplane/k8s/src/prediction/default-settings.json");
    compare(&path, &format!("{written:#}\n"));
}

#[test]
fn each_entrance_and_workload_gets_a_line() {
    let predictions =
        without_cluster(documents(include_str!("../../testdata/prediction.yaml")), "shop", "weft").unwrap();
    let lines: String = predictions.iter().map(|prediction| format!("{prediction}\n")).collect();
    compare(&repository().join("controlplane/k8s/testdata/prediction.golden"), &lines);
}

#[test]
fn an_older_ingress_that_moves_takes_no_host_from_another_namespace() {
    let ingress = |namespace: &str, class: &str, year: u32| {
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
            "metadata": {"name": "site", "namespace": namespace, "creationTimestamp": format!("{year}-01-01T00:00:00Z")},
            "spec": {"ingressClassName": class, "rules": [{"host": "a.test"}]},
        })
    };
    let class = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "weft"},
        "spec": {"controller": crate::names::INGRESS_CONTROLLER},
    });
    let lines = |settings, existing, proposed| {
        let predictions = Proposal::new(settings, existing, proposed, "").unwrap().predict(&Certificates::new());
        Vec::from_iter(predictions.iter().map(ToString::to_string))
    };

    let mut settings = default_settings("weft").unwrap();
    settings.gateways.ingress = None;
    let without_class = lines(settings.clone(), Vec::new(), vec![ingress("shop", "weft", 2021)]);
    assert!(without_class[0].starts_with("closed Ingress shop/site: weft serves no Ingress"), "{without_class:?}");

    settings.gateways.ingress = Some(crate::settings::IngressSettings::default());
    let moved = lines(settings, vec![class, ingress("lab", "nginx", 2020), ingress("shop", "weft", 2021)], Vec::new());
    assert!(moved[0].contains("lab/site: the host \"a.test\" is not served"), "{moved:?}");
    assert_eq!(moved[1], "works  Ingress shop/site");
}

#[test]
fn a_wildcard_moves_after_the_hosts_that_it_covers() {
    for (class, expected) in [
        (
            "nginx",
            "works  Ingress lab/rest: move it after shop/site, or its wildcard takes their hosts, works  Ingress shop/site",
        ),
        ("weft", "works  Ingress lab/rest, closed Ingress shop/site: the host"),
    ] {
        let ingress = |namespace: &str, name: &str, host: &str| {
            json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name, "namespace": namespace},
                "spec": {"ingressClassName": class, "rules": [{"host": host}]},
            })
        };
        let objects = vec![ingress("lab", "rest", "*.a.test"), ingress("shop", "site", "shop.a.test")];
        let lines = Vec::from_iter(without_cluster(objects, "", "weft").unwrap().iter().map(ToString::to_string));
        assert!(lines.join(", ").starts_with(expected), "{lines:?}");
    }
}
