//! Certificates of this CA in TLS 1.3 handshakes.

use weft_ca::KeySpec;
use weft_ca::cross_sign::{CrossSignParams, cross_sign};
use weft_model::ca::CaRoot;

use crate::common;
use crate::common::{DAY, End, HOUR, LEAF_TTL, handshake, leaf, leaf_of_kind, new_root, now, service};

fn cross_signed(new: &CaRoot, old: &CaRoot) -> CaRoot {
    let params = CrossSignParams { serial_number: 9, now: now(), ttl: DAY * 365 };
    let copy = cross_sign(new, old, &common::domain(), params).unwrap();
    CaRoot { intermediate_certs: vec![copy], ..new.clone() }
}

#[test]
fn two_services_of_one_root_see_each_others_identity() {
    let root = new_root(KeySpec::EcP256);
    let web = leaf(&root, "web", now());
    let api = leaf(&root, "api", now());
    let seen = handshake(End { leaf: &web, trusts: &[&root] }, End { leaf: &api, trusts: &[&root] }, now());
    assert_eq!(seen, Ok((service("web").to_string(), service("api").to_string())));
}

#[test]
fn every_kind_of_key_works_in_root_and_leaf() {
    for spec in [KeySpec::EcP256, KeySpec::EcP384, KeySpec::EcP521, KeySpec::Rsa2048] {
        let root = new_root(spec);
        let web = leaf_of_kind(&root, "web", now(), spec);
        let end = End { leaf: &web, trusts: &[&root] };
        assert!(handshake(end, end, now()).is_ok(), "{spec:?}");
    }
}

#[test]
fn a_leaf_of_another_authority_is_refused_by_both_ends() {
    let ours = new_root(KeySpec::EcP256);
    let theirs = new_root(KeySpec::EcP256);
    let good = leaf(&ours, "web", now());
    let foreign = leaf(&theirs, "web", now());
    let good = End { leaf: &good, trusts: &[&ours] };
    // The end with the certificate of a foreign CA trusts our root, so only our end can refuse the handshake.
    let foreign = End { leaf: &foreign, trusts: &[&ours] };
    assert!(handshake(foreign, good, now()).is_err());
    assert!(handshake(good, foreign, now()).is_err());
    assert!(handshake(good, good, now()).is_ok());
}

#[test]
fn a_leaf_is_valid_from_a_minute_before_its_issue_until_it_expires() {
    let root = new_root(KeySpec::EcP256);
    let web = leaf(&root, "web", now());
    let works = |at| {
        let end = End { leaf: &web, trusts: &[&root] };
        handshake(end, end, at).is_ok()
    };
    let second = HOUR / 3600;
    assert!(works(now().minus(second * 60)) && !works(now().minus(second * 61)));
    assert!(works(now().plus(LEAF_TTL)) && !works(now().plus(LEAF_TTL + second)));
}

#[test]
fn a_cross_signed_root_is_trusted_by_peers_that_have_only_the_old_or_the_new_root() {
    for (old_spec, new_spec) in [(KeySpec::EcP256, KeySpec::EcP256), (KeySpec::Rsa2048, KeySpec::EcP384)] {
        let old = new_root(old_spec);
        let new = cross_signed(&new_root(new_spec), &old);
        let old_leaf = leaf(&old, "web", now());
        let new_leaf = leaf(&new, "api", now());
        for trusts in [&[&old][..], &[&new], &[&old, &new], &[&new, &old]] {
            let both_new = handshake(End { leaf: &new_leaf, trusts }, End { leaf: &new_leaf, trusts }, now());
            assert!(both_new.is_ok(), "{both_new:?}");
        }
        // During a root rotation: one end already trusts the new root, the other end only the old one.
        let done = End { leaf: &new_leaf, trusts: &[&old, &new] };
        let behind = End { leaf: &old_leaf, trusts: &[&old] };
        assert!(handshake(done, behind, now()).is_ok());
        assert!(handshake(behind, done, now()).is_ok());
    }
}

#[test]
fn without_cross_signing_a_peer_that_trusts_only_the_old_root_refuses() {
    let old = new_root(KeySpec::EcP256);
    let new = new_root(KeySpec::EcP256);
    let old_leaf = leaf(&old, "web", now());
    let new_leaf = leaf(&new, "api", now());
    let behind = End { leaf: &old_leaf, trusts: &[&old] };
    assert!(handshake(End { leaf: &new_leaf, trusts: &[&old, &new] }, behind, now()).is_err());
}

#[test]
fn a_gateway_certificate_is_valid_for_the_granted_names_only() {
    use weft_ca::csr::{self, Grant};
    use weft_ca::leaf::{LeafParams, Signer};

    let root = new_root(KeySpec::EcP256);
    let key = common::p256();
    let grant = Grant {
        dns_names: vec!["*.ingress.consul".into(), "shop.example.com".into()],
        ip_addresses: vec!["10.0.0.1".parse().unwrap()],
        ..Grant::of(service("gateway"))
    };
    let request = csr::check(&csr::create(&key, &grant).unwrap(), grant).unwrap();
    let params = LeafParams { holder: None, serial_number: 8, now: now(), ttl: LEAF_TTL };
    let signed = Signer::new(&root).unwrap().sign(&request, params).unwrap();
    let gateway = signed.with_key("gateway".into(), key.private_pem().clone());
    let valid_for = |name| common::server_chain_is_valid_for(&gateway, &root, name, now());
    assert!(valid_for("shop.example.com") && valid_for("web.ingress.consul") && valid_for("10.0.0.1"));
    assert!(!valid_for("other.example.com") && !valid_for("10.0.0.2"));
    // Verifiers ignore a certificate's common name.
    assert!(!valid_for("gateway.svc.default.30976b10.consul"));
}

/// The extension KeyUsage in DER, critical, with these bits.
fn key_usage(unused: u8, bits: u8) -> Vec<u8> {
    let oid = [0x06, 0x03, 0x55, 0x1d, 0x0f];
    [&oid[..], &[0x01, 0x01, 0xff, 0x04, 0x04, 0x03, 0x02, unused, bits]].concat()
}

#[test]
fn the_key_usage_of_a_leaf_depends_on_its_key_type() {
    let root = new_root(KeySpec::EcP256);
    for (spec, usage) in [
        (KeySpec::EcP256, key_usage(7, 0b1000_0000)),
        (KeySpec::EcP384, key_usage(7, 0b1000_0000)),
        (KeySpec::Rsa2048, key_usage(4, 0b1011_0000)),
    ] {
        let leaf = common::certificates(&leaf_of_kind(&root, "web", now(), spec).cert_pem).remove(0);
        assert!(leaf.windows(usage.len()).any(|found| found == usage), "{spec:?}");
    }
}
