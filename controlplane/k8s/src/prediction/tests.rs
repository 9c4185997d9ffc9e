//! Predictions for a small cluster.

use serde_json::{Value, json};

use super::{Existing, Proposal, default_settings, without_cluster};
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

fn ingress(key: &str, class: &str, host: &str, year: Option<u32>) -> Value {
    let (namespace, name) = key.split_once('/').unwrap();
    let created = year.map(|year| format!("{year}-01-01T00:00:00Z"));
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "creationTimestamp": created},
        "spec": {"ingressClassName": class, "rules": [{"host": host}]},
    })
}

/// The lines for a cluster with weft's IngressClass, whose controller has reported these refused hosts.
fn lines(mut objects: Vec<Value>, refused: &[&str], proposed: Vec<Value>) -> Vec<String> {
    let mut settings = default_settings("weft").unwrap();
    settings.gateways.ingress.get_or_insert_default();
    objects.push(json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "weft"},
        "spec": {"controller": crate::names::INGRESS_CONTROLLER},
    }));

    let existing = Existing { objects, refused_hosts: Some(refused.iter().map(ToString::to_string).collect()) };
    let predictions = Proposal::new(settings, existing, proposed, "").unwrap().predict(&Certificates::new());
    predictions.iter().map(ToString::to_string).collect()
}

#[test]
fn a_host_stays_with_the_namespace_that_has_it() {
    let site = ingress("shop/site", "weft", "shop.a.test", Some(2021));
    let older = lines(vec![ingress("lab/site", "nginx", "shop.a.test", Some(2020)), site.clone()], &[], Vec::new());
    assert!(older[0].starts_with("closed Ingress lab/site") && older[1].starts_with("works"), "{older:?}");

    let with_wildcard = vec![ingress("lab/rest", "weft", "*.a.test", Some(2020)), site];
    assert_eq!(lines(with_wildcard.clone(), &[], Vec::new())[1], "works  Ingress shop/site");
    assert!(lines(with_wildcard, &["shop/shop.a.test"], Vec::new())[1].starts_with("closed"));
}

#[test]
fn a_wildcard_moves_after_the_hosts_that_it_covers() {
    let wildcard = ingress("lab/rest", "nginx", "*.a.test", Some(2020));
    let existing = vec![wildcard, ingress("shop/site", "nginx", "shop.a.test", Some(2021))];
    let expected = [
        "works  Ingress lab/rest: move it after shop/site, or its wildcard takes their hosts",
        "works  Ingress shop/site",
    ];
    assert_eq!(lines(existing.clone(), &[], Vec::new()), expected);
    assert_eq!(lines(existing, &[], vec![ingress("shop/site", "weft", "shop.a.test", None)]), expected);

    let together =
        vec![ingress("shop/site", "weft", "shop.a.test", None), ingress("zoo/rest", "weft", "*.a.test", None)];
    assert!(lines(Vec::new(), &[], together)[1].starts_with("closed Ingress shop/site"));
}

#[test]
fn an_ingress_is_closed_while_the_installation_serves_none() {
    let mut settings = default_settings("weft").unwrap();
    settings.gateways.ingress = None;
    let proposal = Proposal::new(settings, Existing::default(), vec![ingress("shop/site", "weft", "a.test", None)], "");

    let line = proposal.unwrap().predict(&Certificates::new())[0].to_string();
    assert!(line.starts_with("closed Ingress shop/site: weft serves no Ingress"), "{line}");
}

#[test]
fn a_secret_can_have_its_certificate_as_text() {
    let mut site = ingress("shop/site", "weft", "a.test", None);
    site["spec"]["tls"] = json!([{"secretName": "site"}]);
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "site", "namespace": "shop"},
        "stringData": {"tls.crt": "none", "tls.key": "none"},
    });

    let line = without_cluster(vec![site, secret], "", "weft").unwrap()[0].to_string();
    assert!(line.contains("expected a certificate"), "{line}");
}
