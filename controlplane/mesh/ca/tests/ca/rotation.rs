//! Changes of the CA's state: bootstrap, new configurations, root rotations, pruning.

use serde_json::{Value, json};
use weft_ca::cert::CertificateInfo;
use weft_ca::config::{self, PROVIDER};
use weft_ca::cross_sign::CrossSignParams;
use weft_ca::rotation::{self, Activation, Plan};
use weft_ca::{CaError, CaKey, KeySpec, intermediate};
use weft_model::Timestamp;
use weft_model::ca::{CaConfig, CaRoot, CaState};

use crate::common;
use crate::common::{DAY, End, HOUR, LEAF_TTL, domain, handshake, inputs, leaf, new_root, now};

fn config(values: Value) -> CaConfig {
    CaConfig {
        provider: PROVIDER.into(),
        config: values.as_object().unwrap().clone(),
        force_without_cross_signing: false,
    }
}

fn started() -> CaState {
    rotation::bootstrap(&domain(), &config::default_config(), &inputs(now()), &mut CaKey::generate).unwrap()
}

fn plan(state: &CaState, wanted: &CaConfig) -> Result<Plan, CaError> {
    rotation::plan(state, wanted, Activation::AtOnce, &inputs(now()), &mut CaKey::generate)
}

fn rotated(plan: Result<Plan, CaError>) -> CaState {
    let plan = plan.unwrap();
    let Plan::Rotate(state) = plan else { panic!("no rotation: {plan:?}") };
    state
}

fn reconfigured(plan: Result<Plan, CaError>) -> CaState {
    let plan = plan.unwrap();
    let Plan::Reconfigure(state) = plan else { panic!("no reconfiguration: {plan:?}") };
    state
}

/// The CA's state after one rotation to a generated root.
fn after_rotation(state: &CaState, at: Timestamp) -> CaState {
    rotation::rotate(state, Activation::AtOnce, &inputs(at), &mut CaKey::generate).unwrap()
}

fn ids(state: &CaState) -> Vec<&str> {
    state.roots.iter().map(|root| root.id.as_str()).collect()
}

fn operator_root() -> (CaRoot, Value) {
    let root = new_root(KeySpec::EcP256);
    let values = json!({"PrivateKey": root.signing_key.0, "RootCert": root.root_cert});
    (root, values)
}

#[test]
fn a_cluster_starts_with_one_active_root() {
    let state = started();
    assert_eq!(state.trust_domain, domain().as_str());
    assert_eq!(state.config, config::default_config());
    let root = state.active_root().unwrap();
    assert_eq!(state.roots.len(), 1);
    assert_eq!((root.rotated_out_at, root.private_key_bits), (None, 256));
    assert!(leaf(root, "web", now()).valid_before > now());
}

#[test]
fn the_configured_kind_of_key_is_used() {
    for (values, spec) in [
        (json!({"PrivateKeyBits": 384}), KeySpec::EcP384),
        (json!({"PrivateKeyBits": 521}), KeySpec::EcP521),
        (json!({"PrivateKeyType": "rsa", "PrivateKeyBits": 2048}), KeySpec::Rsa2048),
    ] {
        let state = rotation::bootstrap(&domain(), &config(values), &inputs(now()), &mut CaKey::generate).unwrap();
        let root = state.active_root().unwrap();
        assert_eq!((root.private_key_type.as_str(), root.private_key_bits), (spec.key_type(), spec.bits()));
    }
}

#[test]
fn other_settings_leave_the_root_alone() {
    let state = started();
    assert_eq!(plan(&state, &state.config), Ok(Plan::Unchanged));
    let next = reconfigured(plan(
        &state,
        &config(json!({"leaf_cert_ttl": "2h", "PrivateKeyType": "ec", "PrivateKeyBits": 384})),
    ));
    assert_eq!(next.roots, state.roots);
    // A new CA configuration replaces the old one completely.
    assert_eq!(
        Value::Object(next.config.config),
        json!({"LeafCertTTL": "2h", "PrivateKeyType": "ec", "PrivateKeyBits": 384})
    );
}

#[test]
fn a_bad_configuration_plans_nothing() {
    let state = started();
    for values in
        [json!({"LeafCertTTL": "1m"}), json!({"Foo": 1}), json!({"PrivateKey": "x"}), json!({"RootCert": "x"})]
    {
        assert!(plan(&state, &config(values)).is_err());
    }
    let other = CaConfig { provider: "aws-pca".into(), ..CaConfig::default() };
    assert_eq!(plan(&state, &other), Err(CaError::UnknownProvider("aws-pca".into())));
}

#[test]
fn an_operators_root_becomes_the_active_root() {
    let state = started();
    let (operators, values) = operator_root();
    let next = rotated(plan(&state, &config(values)));
    assert_eq!(ids(&next), [state.roots[0].id.as_str(), operators.id.as_str()]);
    assert_eq!(next.active_root().unwrap().id, operators.id);
    assert_eq!(next.trust_domain, state.trust_domain);

    let old = &next.roots[0];
    let new = &next.roots[1];
    assert_eq!((old.active, old.rotated_out_at), (false, Some(now())));
    assert_eq!(old.signing_key.0, "", "the private key of a retired root is deleted");
    assert_eq!(new.intermediate_certs.len(), 1);
    let copy = CertificateInfo::from_pem(&new.intermediate_certs[0]).unwrap();
    assert!(copy.is_issued_by(&CertificateInfo::from_pem(&old.root_cert).unwrap()));
    assert_eq!(copy.signing_key_id(), new.signing_key_id);
}

#[test]
fn leaves_verify_all_through_a_rotation() {
    let before = started();
    let after = after_rotation(&before, now());
    let old = before.active_root().unwrap();
    let new = after.active_root().unwrap();
    let old_leaf = leaf(old, "web", now());
    let new_leaf = leaf(new, "api", now());
    for web_trusts in [&[old][..], &[old, new]] {
        for api_trusts in [&[old][..], &[old, new]] {
            for (web, api) in [(&old_leaf, &old_leaf), (&old_leaf, &new_leaf), (&new_leaf, &new_leaf)] {
                let web = End { leaf: web, trusts: web_trusts };
                let api = End { leaf: api, trusts: api_trusts };
                assert!(handshake(web, api, now()).is_ok() && handshake(api, web, now()).is_ok());
            }
        }
    }
}

#[test]
fn after_two_rotations_peers_with_only_an_older_root_accept_new_leaves() {
    let first = started();
    let second = after_rotation(&first, now());
    let third = after_rotation(&second, now().plus(HOUR));
    let newest = leaf(third.active_root().unwrap(), "web", now().plus(HOUR));
    for known in &third.roots {
        let end = End { leaf: &newest, trusts: &[known] };
        assert!(handshake(end, end, now().plus(HOUR)).is_ok(), "peer that trusts only {}", known.id);
    }
    let many = (0..6).fold(third, |state, _| after_rotation(&state, now().plus(HOUR)));
    assert_eq!(many.active_root().unwrap().intermediate_certs.len(), 3);
}

#[test]
fn force_skips_cross_signing() {
    let state = started();
    let (_, values) = operator_root();
    let wanted = CaConfig { force_without_cross_signing: true, ..config(values) };
    let next = rotated(plan(&state, &wanted));
    assert!(next.active_root().unwrap().intermediate_certs.is_empty());
}

#[test]
fn a_rotation_without_cross_signing_must_be_forced() {
    let mut state = started();
    state.roots[0].signing_key.0.clear();
    let (_, values) = operator_root();
    let refused = plan(&state, &config(values.clone())).unwrap_err();
    assert!(matches!(refused, CaError::CrossSigning(_)) && refused.to_string().contains("ForceWithoutCrossSigning"));
    let forced = CaConfig { force_without_cross_signing: true, ..config(values) };
    assert_eq!(rotated(plan(&state, &forced)).roots.len(), 2);
}

#[test]
fn a_shown_configuration_sent_back_keeps_the_root() {
    let (_, values) = operator_root();
    let state = rotated(plan(&started(), &config(values.clone())));
    assert_eq!(state.config.config["PrivateKey"], config::HIDDEN);
    let mut shown = state.config.clone();
    assert_eq!(plan(&state, &shown), Ok(Plan::Unchanged));
    shown.config.insert("LeafCertTTL".into(), "2h".into());
    let next = reconfigured(plan(&state, &shown));
    assert_eq!((next.roots, &next.config.config["LeafCertTTL"]), (state.roots.clone(), &json!("2h")));
    // A root's sealed (encrypted) private key can be kept without decrypting it.
    let mut sealed = state.clone();
    for root in &mut sealed.roots {
        root.signing_key.0 = "weft-sealed:v1:0011223344556677:AAAA".into();
    }
    assert_eq!(plan(&sealed, &state.config), Ok(Plan::Unchanged));
    assert_eq!(reconfigured(plan(&sealed, &shown)).roots, sealed.roots);
    // Sending the same private key again changes nothing.
    assert_eq!(plan(&state, &config(values)), Ok(Plan::Unchanged));
    // In a CA configuration, `HIDDEN` cannot stand for the private key of another root.
    shown.config.insert("RootCert".into(), new_root(KeySpec::EcP256).root_cert.into());
    assert!(plan(&state, &shown).unwrap_err().to_string().contains("PrivateKey"));
}

#[test]
fn an_operators_key_without_a_certificate_gets_a_generated_root() {
    let key = common::p256();
    let wanted = config(json!({"PrivateKey": key.private_pem().0}));
    let next = rotated(plan(&started(), &wanted));
    let root = next.active_root().unwrap();
    assert_eq!(CertificateInfo::from_pem(&root.root_cert).unwrap().public_key, key.public_key());
    assert_eq!(plan(&next, &wanted), Ok(Plan::Unchanged));
}

#[test]
fn removing_the_operators_root_from_the_configuration_generates_a_new_one() {
    let (operators, values) = operator_root();
    let state = rotated(plan(&started(), &config(values)));
    assert!(rotation::has_operator_root(&state));
    let next = rotated(plan(&state, &config(json!({}))));
    assert_ne!(next.active_root().unwrap().id, operators.id);
    assert_eq!(next.roots.len(), 3);
    assert!(!rotation::has_operator_root(&next));
}

#[test]
fn a_root_that_is_imported_again_is_listed_once() {
    let (first, first_values) = operator_root();
    let (second, second_values) = operator_root();
    let mut state = started();
    for values in [&first_values, &second_values, &first_values] {
        state = rotated(plan(&state, &config(values.clone())));
    }
    assert_eq!(ids(&state)[1..], [second.id.as_str(), first.id.as_str()]);
    assert_eq!(state.active_root().unwrap().id, first.id);
    assert_eq!(state.roots.iter().filter(|root| root.active).count(), 1);
}

#[test]
fn a_staged_root_signs_only_after_its_activation() {
    let state = started();
    let old = state.roots[0].id.clone();
    let (new, values) = operator_root();
    let staged = rotation::plan(&state, &config(values), Activation::Later, &inputs(now()), &mut CaKey::generate);
    let staged = rotated(staged);
    assert_eq!(staged.active_root().unwrap().id, old);
    assert_eq!(ids(&staged), [old.as_str(), new.id.as_str()]);
    assert_eq!(rotation::prune(&staged, now().plus(DAY * 365)), Ok(None));
    // Sending the CA configuration of the staged root again changes nothing.
    assert_eq!(plan(&staged, &staged.config), Ok(Plan::Unchanged));

    let active = rotation::activate(&staged, now().plus(HOUR)).unwrap();
    assert_eq!(active.active_root().unwrap().id, new.id);
    assert_eq!(active.roots[0].rotated_out_at, Some(now().plus(HOUR)));
    assert_eq!(rotation::activate(&active, now()), None);
}

#[test]
fn a_new_configuration_replaces_a_staged_root() {
    let (first, first_values) = operator_root();
    let state = rotated(plan(&started(), &config(first_values.clone())));
    let (_, second_values) = operator_root();
    let stage = |state: &CaState, values| {
        rotated(rotation::plan(state, &config(values), Activation::Later, &inputs(now()), &mut CaKey::generate))
    };
    let staged = stage(&state, second_values);
    // Returning to the CA configuration of the active root removes the staged root.
    let back = stage(&staged, first_values);
    assert_eq!(back.roots, state.roots);
    assert_eq!(back.active_root().unwrap().id, first.id);
}

#[test]
fn old_roots_and_their_cross_certs_are_pruned_after_two_leaf_ttls() {
    let state = after_rotation(&started(), now());
    let last_moment = now().plus(LEAF_TTL * 2).minus(HOUR / 3600);
    assert_eq!(rotation::prune(&state, last_moment), Ok(None));
    let pruned = rotation::prune(&state, now().plus(LEAF_TTL * 2)).unwrap().unwrap();
    let [only] = pruned.roots.as_slice() else { panic!("{:?}", ids(&pruned)) };
    assert!(only.active && only.intermediate_certs.is_empty());
    assert_eq!(only.id, state.active_root().unwrap().id);
    assert_eq!(rotation::prune(&pruned, now().plus(DAY * 365)), Ok(None));
}

#[test]
fn pruning_keeps_the_cross_certs_of_remaining_roots() {
    let state = after_rotation(&after_rotation(&started(), now()), now().plus(DAY));
    assert_eq!(state.active_root().unwrap().intermediate_certs.len(), 2);
    let pruned = rotation::prune(&state, now().plus(LEAF_TTL * 2)).unwrap().unwrap();
    assert_eq!(pruned.roots.len(), 2);
    let [copy] = pruned.active_root().unwrap().intermediate_certs.as_slice() else { panic!() };
    assert!(
        CertificateInfo::from_pem(copy)
            .unwrap()
            .is_issued_by(&CertificateInfo::from_pem(&pruned.roots[0].root_cert).unwrap())
    );
}

#[test]
fn a_root_ages_in_the_last_tenth_of_its_life() {
    let state = started();
    assert_eq!(rotation::is_root_ageing(&state, now()), Ok(false));
    assert_eq!(rotation::is_root_ageing(&state, now().plus(DAY * 3280)), Ok(false));
    assert_eq!(rotation::is_root_ageing(&state, now().plus(DAY * 3300)), Ok(true));
    let is_due = |now| rotation::is_replacement_due(&state, now).unwrap();
    assert_eq!(
        [0, 3280, 3300, 3700, 9000].map(|days| is_due(now().plus(DAY * days))),
        [false, false, true, true, false]
    );
    assert_eq!([4, 9000].map(|days| is_due(now().minus(DAY * days))), [true, false]);
}

#[test]
fn no_plan_shows_a_key_when_printed() {
    let (root, values) = operator_root();
    let plan = plan(&started(), &config(values.clone()));
    let secret = root.signing_key.0.lines().nth(1).unwrap();
    assert!(!format!("{plan:?}").contains(secret) && !format!("{plan:#?}").contains(secret));
    assert!(!format!("{:?}", config(values)).contains(secret));
}

#[test]
fn random_values_differ_and_are_valid() {
    let one = inputs(now());
    let two = inputs(now());
    assert_ne!(one, two);
    assert!(one.tag.len() == 8 && one.tag.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()));
    assert!(one.root_serial > 0 && one.cross_serial > 0);
}

/// The CA of a secondary after it has got an intermediate from the active root of `primary`.
fn with_intermediate(own: &CaState, primary: &CaState) -> CaState {
    let key = common::p256();
    let params = CrossSignParams { serial_number: 5, now: now(), ttl: 365 * DAY };
    let root = primary.active_root().unwrap();
    let certificate = intermediate::sign(root, &domain(), &"dc2".into(), &key.public_key(), params).unwrap();
    assert!(intermediate::install(own, primary, &common::p256(), &certificate).is_err(), "it is for another key");
    intermediate::install(own, primary, &key, &certificate).unwrap()
}

/// Checks that a leaf of this CA has a chain of `length` certificates in order, which `trusted` alone verifies.
fn assert_chain(ca: &CaState, length: usize, trusted: &CaRoot) {
    let leaf = leaf(ca.active_root().unwrap(), "web", now());
    assert_eq!(leaf.cert_pem.capacity(), leaf.cert_pem.len(), "a leaf has no spare memory");
    let chain = common::certificates(&leaf.cert_pem);
    let chain: Vec<_> = chain.iter().map(|der| CertificateInfo::from_der(der).unwrap()).collect();
    assert_eq!((chain.len(), &leaf.root_id), (length, &ca.active_root().unwrap().id));
    assert!(chain.windows(2).all(|pair| pair[0].is_issued_by(&pair[1])));
    let end = End { leaf: &leaf, trusts: &[trusted] };
    handshake(end, end, now()).unwrap();
}

#[test]
fn a_secondary_signs_with_its_intermediate_through_a_rotation_and_a_promotion() {
    let primary = started();
    let new = CaState { config: config::default_config(), ..CaState::default() };
    assert!(intermediate::is_wanted(&intermediate::follow(&new, &primary).unwrap(), &primary, now()));
    let secondary = with_intermediate(&new, &primary);
    assert_chain(&secondary, 2, &primary.roots[0]);
    assert_eq!(intermediate::follow(&secondary, &primary).unwrap(), secondary);
    let is_wanted = |after| intermediate::is_wanted(&secondary, &primary, now().plus(after));
    assert_eq!([180 * DAY, 185 * DAY].map(is_wanted), [false, true]);

    // The old intermediate signs until the secondary has one of the new root.
    let rotated = rotation::rotate(&primary, Activation::AtOnce, &inputs(now()), &mut CaKey::generate).unwrap();
    let secondary = intermediate::follow(&secondary, &rotated).unwrap();
    assert!(secondary.roots.len() == 2 && intermediate::is_wanted(&secondary, &rotated, now()));
    assert_chain(&secondary, 2, &primary.roots[0]);
    // If it is promoted now, it never activates the root whose key it lacks.
    assert_eq!(rotation::activate(&secondary, now()), None);
    assert!(rotation::retire_foreign(&secondary, now()).unwrap().roots[1].rotated_out_at.is_some());
    let secondary = with_intermediate(&secondary, &rotated);
    rotated.roots.iter().for_each(|root| assert_chain(&secondary, 3, root));
    assert_eq!(secondary.roots.iter().filter(|root| !root.signing_key.0.is_empty()).count(), 1);

    // A promoted secondary makes a root of its own. Its intermediate stays out of the chains of others.
    let staged = rotation::rotate(&secondary, Activation::Later, &inputs(now()), &mut CaKey::generate).unwrap();
    let former_primary = intermediate::follow(&rotated, &staged).unwrap();
    assert!(!intermediate::is_wanted(&former_primary, &staged, now()));
    assert_chain(&former_primary, 2, &primary.roots[0]);
    let promoted = rotation::activate(&staged, now()).unwrap();
    assert_chain(&promoted, 1, promoted.active_root().unwrap());
    assert_chain(&with_intermediate(&former_primary, &promoted), 2, promoted.active_root().unwrap());
}

#[test]
fn the_chain_of_an_outside_ca_outlasts_that_cas_root_and_ends_with_its_own() {
    let company = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign, rcgen::KeyUsagePurpose::CrlSign];
    let company_root = params.self_signed(&company).unwrap().pem();
    let imported = config(json!({"PrivateKey": company.serialize_pem(), "RootCert": company_root}));
    let state = rotation::bootstrap(&domain(), &imported, &inputs(now()), &mut CaKey::generate).unwrap();

    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut requested = params.clone();
    requested.distinguished_name.push(rcgen::DnType::CommonName, "mesh");
    let signed = requested.signed_by(&key, &rcgen::Issuer::new(params, company)).unwrap().pem();
    let state = CaState { request_key: Some(weft_model::ca::PrivateKeyPem(key.serialize_pem())), ..state };
    let state = weft_ca::outside::install(&state, &(signed.clone() + &company_root), &inputs(now())).unwrap();
    let state = rotation::activate(&state, now()).unwrap();
    let chain = |state: &CaState| -> Vec<_> {
        let certificates = state.active_root().unwrap().intermediate_certs.iter();
        certificates.map(|pem| CertificateInfo::from_pem(pem).unwrap().id).collect()
    };
    let signed = CertificateInfo::from_pem(&signed).unwrap().id;
    let pruned = rotation::prune(&state, now().plus(DAY * 30)).unwrap().unwrap();
    assert_eq!(chain(&pruned), std::slice::from_ref(&signed));
    let own = rotation::rotate(&pruned, Activation::AtOnce, &inputs(now()), &mut CaKey::generate).unwrap();
    assert!(!chain(&own).contains(&signed));
}
