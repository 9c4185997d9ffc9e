#![allow(clippy::unwrap_used)]

use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use weft_ca::cert::CertificateInfo;
use weft_ca::{CaKey, KeySpec, config};
use weft_model::ca::CaState;
use weft_model::{Command, Topic};
use weft_state::{State, StateView};

use super::*;

struct Rig {
    store: Arc<Store>,
    authority: LocalAuthority,
    _log: JoinHandle<()>,
}

impl Rig {
    async fn start(state: State, data_dir: Option<&TempDir>) -> Self {
        Self::sealed(state, data_dir, Keyring::default()).await
    }

    async fn sealed(state: State, data_dir: Option<&TempDir>, keys: Keyring) -> Self {
        let (store, log) = weft_state::Store::without_raft(state, weft_host::now);
        let log = tokio::spawn(log);
        create_first_root(&store, None, &config::default_config(), &keys).await.unwrap();
        let data_dir = data_dir.map(|dir| dir.path().to_owned());
        let scope = weft_mesh::Scope {
            datacenter: "dc1".into(),
            default_policy: Default::default(),
            unsealer: None,
            dns_domains: Vec::new(),
        };
        let rollouts = Rollouts::new(
            Default::default(),
            Arc::clone(&store),
            &weft_mesh::Mesh::new(scope),
            tokio::runtime::Handle::current(),
        );
        let authority = LocalAuthority::new(Arc::clone(&store), rollouts, "dc1".into(), data_dir, keys);
        Self { store, authority, _log: log }
    }

    fn ca(&self) -> Arc<CaState> {
        StateView::new(&self.store.current()).ca().unwrap().value
    }

    async fn leaf(&self, service: &str) -> IssuedLeaf {
        self.authority.leaf(service.into(), &Default::default()).await.unwrap()
    }

    async fn newer(&self, former: &IssuedLeaf) -> IssuedLeaf {
        let next = self.authority.leaf_after(former.leaf.service.clone(), &Default::default(), former.index);
        timeout(Duration::from_secs(30), next).await.unwrap().unwrap()
    }
}

fn first_certificate(leaf: &IssuedLeaf) -> CertificateInfo {
    CertificateInfo::from_pem(leaf.leaf.cert_pem.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap())
        .unwrap()
}

#[tokio::test]
async fn a_leaf_has_the_serial_number_and_index_of_its_record() {
    let rig = Rig::start(State::default(), None).await;
    let web = rig.leaf("web").await;
    let domain = &rig.ca().trust_domain;
    assert_eq!(web.leaf.service_uri, format!("spiffe://{domain}/ns/default/dc/dc1/svc/web"));
    assert_eq!(first_certificate(&web).uris, [web.leaf.service_uri.as_str()]);
    assert_eq!(first_certificate(&web).serial_number, web.leaf.serial_number);
    assert_eq!(web.index, rig.store.current().index());
    assert_eq!(rig.leaf("web").await, web);
    let api = rig.leaf("api").await;
    assert!(api.leaf.serial_number != web.leaf.serial_number && api.index > web.index);
}

#[tokio::test]
async fn service_names_that_are_invalid_in_a_spiffe_id_are_refused() {
    let rig = Rig::start(State::default(), None).await;
    let index = rig.store.current().index();
    let refused = rig.authority.leaf("".into(), &Default::default()).await.unwrap_err();
    assert!(matches!(refused, AuthorityError::Invalid(_)), "{refused:?}");
    assert_eq!(rig.store.current().index(), index);
}

#[tokio::test]
async fn a_restarted_agent_serves_the_same_leaf_from_a_private_file() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::start(State::default(), Some(&dir)).await;
    let leaf = rig.leaf("web é").await;
    let folder = dir.path().join("leaves");
    let files: Vec<_> = std::fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files.len(), 1);
    assert_eq!(std::fs::metadata(&files[0]).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(std::fs::metadata(&folder).unwrap().permissions().mode() & 0o777, 0o700);
    let again = Rig::start(State::clone(&rig.store.current()), Some(&dir)).await;
    let index = again.store.current().index();
    assert_eq!(again.leaf("web é").await, leaf);
    assert_eq!(again.store.current().index(), index);
}

#[tokio::test]
async fn a_saved_leaf_that_is_damaged_or_of_another_cluster_is_replaced() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::start(State::default(), Some(&dir)).await;
    let leaf = rig.leaf("web").await;
    let stranger = Rig::start(State::default(), Some(&dir)).await;
    assert_ne!(stranger.leaf("web").await.leaf.service_uri, leaf.leaf.service_uri);
    let file = std::fs::read_dir(dir.path().join("leaves")).unwrap().next().unwrap().unwrap().path();
    std::fs::write(file, b"{").unwrap();
    let again = Rig::start(State::clone(&rig.store.current()), Some(&dir)).await;
    assert_ne!(again.leaf("web").await, leaf);
}

async fn rotate(rig: &Rig) {
    let key = CaKey::generate(KeySpec::from_config("ec", 256).unwrap()).unwrap();
    let mut wanted = config::default_config();
    wanted.config.insert("PrivateKey".into(), json!(key.private_pem().0));
    rig.authority.configure(wanted, Default::default()).await.unwrap();
}

#[tokio::test]
async fn a_new_root_is_staged_then_activated_and_leaves_are_cross_signed() {
    let rig = Rig::start(State::default(), None).await;
    let old = rig.leaf("web").await;
    let mut watch = rig.store.subscribe([Topic::Ca].into());
    let before = rig.store.current().index();
    rotate(&rig).await;
    watch.changed().await;
    let ca = rig.ca();
    assert_eq!(ca.roots.len(), 2);
    assert!(rig.store.current().index() >= before + 2, "staging and activation are two steps");
    let new = rig.newer(&old).await;
    assert_eq!(new.leaf.root_id, ca.active_root().unwrap().id);
    assert_ne!(new.leaf.root_id, old.leaf.root_id);
    assert_eq!(new.leaf.cert_pem.matches("BEGIN CERTIFICATE").count(), 2);
    assert_eq!(new.create_index, old.create_index);
}

#[tokio::test]
async fn an_unused_leaf_is_removed() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::start(State::default(), Some(&dir)).await;
    let files = || std::fs::read_dir(dir.path().join("leaves")).unwrap().count();
    let web = rig.leaf("web").await;
    let api = rig.leaf("api").await;
    let _wanted = rig.authority.watch("web".into(), &Default::default()).unwrap();
    // Both leaves were requested since they were issued, so both survive the first rotation.
    rotate(&rig).await;
    rig.newer(&web).await;
    rig.newer(&api).await;
    assert_eq!(files(), 2);
    // Waiting for the newer leaf of the service `api` was a request as well, so that leaf may survive another root
    // rotation.
    for _ in 0..10 {
        rotate(&rig).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
        if files() == 1 {
            return;
        }
    }
    panic!("the leaf of api was not removed");
}

#[tokio::test]
async fn sweeps_remove_the_leaves_of_deleted_tokens_and_the_files_that_a_restart_has_left() {
    let dir = TempDir::new().unwrap();
    let files = || std::fs::read_dir(dir.path().join("leaves")).unwrap().count();
    let of_deleted = |accessor| LeafKey { service: "web".into(), holder: Some(uuid::Uuid::from_u128(accessor)) };
    let rig = Rig::start(State::default(), Some(&dir)).await;
    rig.store.propose(Command::Level(weft_model::feature::LEVEL)).await.unwrap();
    let web = rig.leaf("web").await;
    for accessor in [7, 8] {
        rig.authority.leaves.current(of_deleted(accessor)).await.unwrap();
    }
    let _watched = rig.authority.leaves.watch(of_deleted(8)).unwrap();
    std::fs::write(dir.path().join("leaves/damaged.json.tmp"), "{").unwrap();
    rig.authority.sweep();
    assert_eq!(files(), 2);

    let state = rig.store.current();
    let restarted = leaf_files::LeafFiles::new(dir.path().to_owned());
    restarted.sweep(&[], &State::default(), weft_host::now());
    assert_eq!(files(), 2, "a state that is behind proves nothing");
    restarted.sweep(&[], &state, weft_host::now());
    assert_eq!(files(), 1);
    restarted.sweep(&[], &state, web.leaf.valid_before);
    assert_eq!(files(), 0);
}

#[tokio::test]
async fn a_change_of_settings_keeps_the_root_and_invalid_ones_are_refused() {
    let rig = Rig::start(State::default(), None).await;
    let root = rig.ca().active_root().unwrap().id.clone();
    let mut wanted = config::default_config();
    wanted.config.insert("LeafCertTTL".into(), json!("24h"));
    rig.authority.configure(wanted.clone(), Default::default()).await.unwrap();
    assert_eq!(rig.ca().active_root().unwrap().id, root);
    let life = rig.leaf("web").await.leaf;
    assert!(life.valid_before.since(life.valid_after) < Duration::from_secs(25 * 3600));
    let index = rig.store.current().index();
    rig.authority.configure(wanted, Default::default()).await.unwrap();
    assert_eq!(rig.store.current().index(), index, "an unchanged configuration is not written");
    let bogus = CaConfig { provider: "bogus".into(), ..CaConfig::default() };
    let refused = rig.authority.configure(bogus, Default::default()).await.unwrap_err();
    assert_eq!(refused, AuthorityError::Invalid("could not initialize provider: unknown CA provider \"bogus\"".into()));
}

#[tokio::test]
async fn concurrent_changes_all_succeed() {
    let rig = Rig::start(State::default(), None).await;
    let change = |hours: u32| {
        let mut wanted = config::default_config();
        wanted.config.insert("LeafCertTTL".into(), json!(format!("{hours}h")));
        rig.authority.configure(wanted, Default::default())
    };
    let (a, b, c) = tokio::join!(change(10), change(20), change(30));
    a.and(b).and(c).unwrap();
}

#[tokio::test]
async fn the_first_root_is_created_once() {
    let rig = Rig::start(State::default(), None).await;
    let ca = rig.ca();
    create_first_root(&rig.store, None, &config::default_config(), &Keyring::default()).await.unwrap();
    assert_eq!(rig.ca(), ca);
    let other = CaState { trust_domain: "x.consul".into(), ..(*ca).clone() };
    let command = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(other) };
    rig.store.propose(command).await.unwrap_err();
}

fn seal_keys(bytes: &[u8]) -> Keyring {
    use base64::Engine;
    let lines = bytes.iter().map(|byte| base64::engine::general_purpose::STANDARD.encode([*byte; 32]));
    Keyring::read(&lines.collect::<Vec<_>>().join("\n")).unwrap()
}

/// A server of the same cluster with other keys for encrypting the CA's private keys.
async fn with_keys(rig: &Rig, keys: Keyring) -> Rig {
    Rig::sealed(State::clone(&rig.store.current()), None, keys).await
}

fn all_keys(ca: &CaState) -> Vec<&str> {
    ca.roots.iter().map(|root| root.signing_key.0.as_str()).collect()
}

#[tokio::test]
async fn with_a_seal_key_all_private_keys_in_the_state_are_encrypted() {
    let rig = Rig::sealed(State::default(), None, seal_keys(&[1])).await;
    let old = rig.leaf("web").await;
    rotate(&rig).await;
    let new = rig.newer(&old).await;
    assert_ne!(new.leaf.root_id, old.leaf.root_id);
    assert_eq!(new.leaf.cert_pem.matches("BEGIN CERTIFICATE").count(), 2, "the old root has cross-signed the new one");
    let ca = rig.ca();
    assert_eq!(ca.roots.len(), 2);
    assert!(all_keys(&ca).iter().all(|key| key.is_empty() || key.starts_with("weft-sealed:v1:")));
    assert!(ca.active_root().unwrap().signing_key.0.starts_with("weft-sealed:"));
}

#[tokio::test]
async fn writing_back_the_shown_configuration_keeps_the_encrypted_root() {
    let rig = Rig::sealed(State::default(), None, seal_keys(&[1])).await;
    rotate(&rig).await;
    let before = rig.ca();
    let mut shown = before.config.clone();
    assert_eq!(shown.config["PrivateKey"], config::HIDDEN);
    let index = rig.store.current().index();
    rig.authority.configure(shown.clone(), Default::default()).await.unwrap();
    assert_eq!(rig.store.current().index(), index, "an unchanged configuration is not written");
    shown.config.insert("LeafCertTTL".into(), json!("24h"));
    rig.authority.configure(shown, Default::default()).await.unwrap();
    assert_eq!(rig.ca().active_root().unwrap().id, before.active_root().unwrap().id);
    assert!(all_keys(&rig.ca()).iter().all(|key| key.is_empty() || key.starts_with("weft-sealed:")));
}

#[tokio::test]
async fn without_the_seal_key_the_error_names_it_and_no_serial_number_is_used() {
    let rig = Rig::sealed(State::default(), None, seal_keys(&[1])).await;
    let id = seal_keys(&[1]).first_id().unwrap().to_owned();
    for keys in [Keyring::default(), seal_keys(&[2])] {
        let other = with_keys(&rig, keys).await;
        let index = other.store.current().index();
        let refused = other.authority.leaf("web".into(), &Default::default()).await.unwrap_err().to_string();
        assert!(refused.contains(&id) && refused.contains("connect.ca_seal_key_file"), "{refused}");
        assert_eq!(other.store.current().index(), index);
    }
    let again = with_keys(&rig, seal_keys(&[2, 1])).await;
    assert_eq!(again.leaf("web").await.leaf.root_id, rig.ca().active_root().unwrap().id);
}

#[tokio::test]
async fn without_the_seal_key_settings_can_change_but_no_unencrypted_key_is_written() {
    let rig = Rig::sealed(State::default(), None, seal_keys(&[1])).await;
    let lost = with_keys(&rig, Keyring::default()).await;
    let mut wanted = config::default_config();
    wanted.config.insert("LeafCertTTL".into(), json!("24h"));
    lost.authority.configure(wanted, Default::default()).await.unwrap();
    let new_root = |force_without_cross_signing: bool| {
        let key = CaKey::generate(KeySpec::from_config("ec", 256).unwrap()).unwrap();
        let mut wanted = CaConfig { force_without_cross_signing, ..config::default_config() };
        wanted.config.insert("PrivateKey".into(), json!(key.private_pem().0));
        wanted
    };
    let refused = lost.authority.configure(new_root(false), Default::default()).await.unwrap_err().to_string();
    assert!(refused.contains("cross-signing") && refused.contains("connect.ca_seal_key_file"), "{refused}");
    let refused = lost.authority.configure(new_root(true), Default::default()).await.unwrap_err().to_string();
    assert!(refused.contains("connect.ca_seal_key_file"), "{refused}");
    // Recovery when the key that encrypts the CA's private keys is lost: set another one, and rotate to a root without
    // cross-signing.
    let other = with_keys(&lost, seal_keys(&[2])).await;
    other.authority.configure(new_root(true), Default::default()).await.unwrap();
    assert!(other.ca().active_root().unwrap().signing_key.0.starts_with("weft-sealed:"));
    other.leaf("web").await;
}

#[tokio::test]
async fn requests_over_the_rate_limit_are_refused_and_their_leaves_issued_later() {
    let rig = Rig::start(State::default(), None).await;
    let mut wanted = config::default_config();
    wanted.config.insert("CSRMaxPerSecond".into(), json!(0.3));
    rig.authority.configure(wanted, Default::default()).await.unwrap();
    rig.leaf("a").await;
    let asked = tokio::time::Instant::now();
    let refused = rig.authority.leaf("b".into(), &Default::default()).await.unwrap_err();
    assert_eq!(refused, AuthorityError::Unavailable("Rate limit reached, try again later".into()));
    let mut watch = rig.authority.watch("b".into(), &Default::default()).unwrap();
    let issued = async {
        while watch.current().is_none() {
            watch.changed().await;
        }
    };
    timeout(Duration::from_secs(20), issued).await.unwrap();
    assert!(asked.elapsed() >= Duration::from_millis(500), "{:?}", asked.elapsed());
    assert_eq!(rig.leaf("b").await.leaf.service, "b");
}

/// A CSR without a subject, as weft's own proxies send it.
fn signing_request() -> String {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .serialize_request(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem()
        .unwrap()
}

#[tokio::test]
async fn a_leaf_from_a_csr_has_the_identity_of_the_service_and_is_not_saved() {
    let dir = TempDir::new().unwrap();
    let rig = Rig::start(State::default(), Some(&dir)).await;
    let service = "web".into();
    let issued =
        rig.authority.sign_csr(&service, &Default::default(), &signing_request(), "").await.unwrap().chain.unwrap();
    let info = CertificateInfo::from_pem(&issued).unwrap();
    assert_eq!(info.uris, [format!("spiffe://{}/ns/default/dc/dc1/svc/web", rig.ca().trust_domain)]);
    assert!(!dir.path().join("leaves").exists());

    let index = rig.store.current().index();
    assert_eq!(
        rig.authority.sign_csr(&service, &Default::default(), &signing_request(), &issued).await.unwrap().chain,
        None
    );
    assert_eq!(rig.store.current().index(), index, "a valid certificate is not issued again");
    for (service, current) in [("api", issued.as_str()), ("web", "garbage")] {
        assert!(
            rig.authority
                .sign_csr(&service.into(), &Default::default(), &signing_request(), current)
                .await
                .unwrap()
                .chain
                .is_some()
        );
    }
    let index = rig.store.current().index();
    let refused = rig.authority.sign_csr(&service, &Default::default(), "garbage", "").await;
    assert!(matches!(refused, Err(AuthorityError::Invalid(_))));
    assert_eq!(rig.store.current().index(), index, "an invalid CSR uses no serial number");
}

#[tokio::test]
async fn a_leaf_from_a_csr_is_due_after_a_root_rotation() {
    let rig = Rig::start(State::default(), None).await;
    let service = "web".into();
    let mut requested = rig.authority.sign_csr(&service, &Default::default(), &signing_request(), "").await.unwrap();
    assert!(timeout(Duration::from_millis(100), requested.due()).await.is_err());
    rotate(&rig).await;
    timeout(Duration::from_secs(30), requested.due()).await.unwrap();
    let former = requested.chain.unwrap();
    assert!(
        rig.authority
            .sign_csr(&service, &Default::default(), &signing_request(), &former)
            .await
            .unwrap()
            .chain
            .is_some()
    );
}

#[tokio::test]
async fn a_revoked_leaf_is_replaced_after_revocation_is_turned_off() {
    let rig = Rig::start(State::default(), None).await;
    rig.store.propose(Command::Level(weft_model::feature::LEVEL)).await.unwrap();
    assert!(!rig.store.current().has_revocable_leaves());

    let accessor = uuid::Uuid::from_u128(7);
    let key = LeafKey { service: "web".into(), holder: Some(accessor) };
    let held = rig.authority.leaves.current(key.clone()).await.unwrap();
    let is_replaced = async || {
        let token = Secret::default();
        let signed = rig.authority.sign_csr(&key.service, &token, &signing_request(), &held.leaf.cert_pem).await;
        signed.unwrap().chain.is_some()
    };
    assert!(!is_replaced().await);

    let stored = StateView::new(&rig.store.current()).ca().unwrap();
    let mut ca = Box::new(CaState::clone(&stored.value));
    let revocation = weft_model::ca::Revocation {
        services: [key.service.clone()].into(),
        subject: "a stolen token".to_owned(),
        until: held.leaf.valid_before,
    };
    ca.revoked.insert(weft_state::holders::holder_text(accessor), revocation);
    rig.store.propose(Command::CaUpdate { expected_modify_index: stored.modify_index, ca }).await.unwrap();
    assert!(is_replaced().await);
}
