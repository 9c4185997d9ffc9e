//! Tests TLS between servers whose certificates come from the join secret.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rustls::RootCertStore;
use weft_settings::join_secret::{JoinSecret, generate};

use super::super::credentials::{CredentialStore, Credentials};
use super::super::issuer::Issuer;
use super::super::role::Role;
use super::super::server_tls;
use super::support::{assert_refused, config, meet, meet_as, peer_tls};

#[tokio::test]
async fn servers_with_the_same_secret_connect() {
    let secret = generate();
    for datacenter in ["dc1", "my-dc_2"] {
        let one = config(datacenter, &secret);
        let two = config(datacenter, &secret);
        let (answer, log) = meet(peer_tls(&one, 1).tls(), peer_tls(&two, 2).tls()).await;
        assert_eq!(answer.unwrap(), "yes");
        assert_eq!(log, "");
    }
}

#[tokio::test]
async fn the_first_secret_is_used_and_each_is_accepted() {
    let old = generate();
    let new = generate();
    let talk = async |one: &str, two: &str| {
        let one = config("dc1", one);
        let two = config("dc1", two);
        meet(peer_tls(&one, 1).tls(), peer_tls(&two, 2).tls()).await.0.is_ok()
    };
    let steps = [old.clone(), format!("{old}\n{new}"), format!("{new}\n{old}"), new.clone()];
    for (before, after) in steps.iter().zip(&steps[1..]) {
        assert!(talk(before, after).await && talk(after, before).await);
    }
    assert!(!talk(&old, &steps[2]).await && !talk(&steps[2], &old).await, "the old secret does not accept the new one");
}

#[tokio::test]
async fn both_ends_report_a_different_secret() {
    let one = config("dc1", &generate());
    let two = config("dc1", &generate());
    let met = meet(peer_tls(&one, 1).tls(), peer_tls(&two, 2).tls()).await;
    assert_refused(&met, "the join secret (encrypt)", "the join secret (encrypt)");
}

#[tokio::test]
async fn another_datacenter_is_refused_by_both_ends() {
    let secret = generate();
    let one = config("dc1", &secret);
    let two = config("dc2", &secret);
    let met = meet(peer_tls(&one, 1).tls(), peer_tls(&two, 2).tls()).await;
    assert_refused(&met, "must name server.dc1.consul, but names server.dc2.consul", "--datacenter");
}

#[tokio::test]
async fn a_certificate_is_valid_only_for_its_own_server() {
    let secret = generate();
    let one = config("dc1", &secret);
    let two = config("dc1", &secret);
    let met = meet_as(peer_tls(&one, 1).tls(), 7, peer_tls(&two, 2).tls()).await;
    assert_refused(&met, "the certificate belongs to server 1", "claims to be server 7's");
    let met = meet(peer_tls(&one, 1).tls(), peer_tls(&two, 3).tls()).await;
    assert_refused(&met, "expected server 2 at this address, but its certificate belongs to server 3", "");
}

#[tokio::test]
async fn a_clock_that_is_days_off_is_reported() {
    let secret = generate();
    let config = config("dc1", &secret);
    let role = Role::server(&config);
    let issuer = Issuer::new(&JoinSecret::read_all(&secret).unwrap(), role.clone().with_raft_id(2)).unwrap();
    for (offset, reason) in [(-9, "is expired"), (9, "is not valid yet")] {
        let days = Duration::from_secs(24 * 3600 * 9);
        let now = if offset < 0 { SystemTime::now() - days } else { SystemTime::now() + days };
        let odd = peer_tls(&config, 2);
        odd.credentials
            .replace(Credentials::new(issuer.leaf(now).unwrap(), RootCertStore::from_iter(roots(&issuer))).unwrap());
        let met = meet(peer_tls(&config, 1).tls(), odd.tls()).await;
        assert_refused(&met, reason, "set the clocks");
    }
}

fn roots(issuer: &Issuer) -> Vec<rustls::pki_types::TrustAnchor<'static>> {
    let mut store = RootCertStore::empty();
    store.add(issuer.roots()[0].clone()).unwrap();
    store.roots
}

#[tokio::test]
async fn a_renewed_leaf_is_accepted_at_once() {
    let secret = generate();
    let config = config("dc1", &secret);
    let one = peer_tls(&config, 1);
    let two = peer_tls(&config, 2);
    let first = leaf(&two.credentials);
    two.credentials.replace(two.source.credentials().unwrap());
    assert_ne!(first, leaf(&two.credentials));
    assert_eq!(meet(one.tls(), two.tls()).await.0.unwrap(), "yes");
}

fn leaf(credentials: &CredentialStore) -> Vec<u8> {
    credentials.current().leaf().to_vec()
}

#[test]
fn the_error_for_a_missing_secret_says_how_to_create_one() {
    let mut open = config("dc1", "");
    open.bind = IpAddr::from([0, 0, 0, 0]);
    let refused = |config| format!("{:#}", server_tls(config, 1, false).err().unwrap());
    assert!(refused(&open).contains("weft keygen") && refused(&open).contains("--encrypt"));
    let mut far = config("dc1", "");
    far.cluster.retry_join = vec!["10.0.0.1:8300".into()];
    assert!(refused(&far).contains("weft keygen"));
    let mut near = config("dc1", "");
    near.cluster.retry_join = vec!["127.0.0.1:8300".into(), "localhost:8300".into(), "[::1]:8300".into()];
    assert!(server_tls(&near, 1, false).is_ok());
    assert!(server_tls(&open, 1, true).is_ok(), "a single server needs no join secret");
}

#[tokio::test]
async fn a_single_server_trusts_no_other_server() {
    let config = config("dc1", "");
    let alone = server_tls(&config, 2, true).unwrap();
    let development = peer_tls(&config, 1);
    let met = meet(development.tls(), alone.tls()).await;
    assert_refused(&met, "join secret", "join secret");
    let again = peer_tls(&config, 2);
    assert_eq!(meet(development.tls(), again.tls()).await.0.unwrap(), "yes");
}

#[test]
fn a_debug_output_holds_no_secret() {
    let secret = generate();
    let config = config("dc1", &secret);
    let shown = format!("{config:?} {:?}", peer_tls(&config, 1).tls());
    assert!(!shown.contains(&secret), "{shown}");
}
