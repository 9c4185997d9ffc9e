//! Vault as the provider: its settings, its secrets, and the states that its certificates lead to.

use std::time::Duration;

use serde_json::{Value, json};
use weft_ca::cross_sign::{CrossSignParams, cross_sign};
use weft_ca::root::{self, RootParams};
use weft_ca::rotation::{self, Activation, Plan};
use weft_ca::seal::{self, Keyring};
use weft_ca::vault::{self, Issuer, Signed, secrets};
use weft_ca::{CaKey, KeySpec, config};
use weft_model::ca::{CaConfig, CaRoot, CaState, PrivateKeyPem};
use weft_model::{Command, Timestamp, feature};

use crate::common::{DAY, End, domain, handshake, inputs, leaf, new_root, now, p256};

#[test]
fn credentials_are_secret_in_every_spelling() {
    for key in ["Token", "token", "secret_id", "SecretID", "jwt", "JWT"] {
        assert!(secrets::is_secret(key), "{key}");
    }
    for key in ["", "Address", "role", "role_id", "token_path", "secret_id_file_path"] {
        assert!(!secrets::is_secret(key), "{key}");
    }
}

#[test]
fn both_spellings_of_keys_give_the_same_settings() {
    let in_file = json!({
        "Token": null, "tls_skip_verify": "true", "root_pki_namespace": "a/", "intermediate_pki_path": "unused",
        "auth_method": [{"type": "approle", "mount_path": "/approle/", "params": [{"role_id": "r", "secret_id": "SECRET"}]}],
    });
    let in_api = json!({"Token": "", "TLSSkipVerify": true, "RootPKINamespace": "a", "AuthMethod": approle("SECRET")});
    let [in_file, in_api] = [in_file, in_api].map(|values| config::check(&with(values)).unwrap());
    assert_eq!(in_file.vault, in_api.vault);
    assert!(!format!("{in_file:?}").contains("SECRET"));
}

#[test]
fn a_faulty_setting_is_refused_by_name() {
    let login = |method: Value| json!({"Token": "", "AuthMethod": method});
    for (values, expected) in [
        (json!({"Address": "vault:8200"}), "Address: expected a URL"),
        (json!({"Address": "https://user:SECRET@vault"}), "Address: expected a URL"),
        (json!({"Token": ""}), "Token: is required"),
        (json!({"Token": "SECRET\nX: y"}), "Token: expected printable"),
        (json!({"Token": ["SECRET"]}), "'Token' expected type 'string'"),
        (json!({"AuthMethod": approle("SECRET")}), "cannot be combined"),
        (json!({"RootPKIPath": "a/../sys"}), "RootPKIPath: expected names"),
        (json!({"RootPKIPath": "a?b"}), "RootPKIPath: expected names"),
        (json!({"CertFile": "a.crt"}), "KeyFile"),
        (json!({"TLSSkipVerify": "perhaps"}), "TLSSkipVerify"),
        (json!({"PrivateKey": "SECRET"}), "PrivateKey: is a setting of the built-in"),
        (json!({"ExistingARN": "a"}), "invalid config key \"ExistingARN\""),
        (login(json!({"Type": "aws"})), "AuthMethod.Type: \"aws\" is not supported"),
        (login(json!({"Type": "approle"})), "AuthMethod.Params.role_id: is required"),
        (login(json!({"Type": "jwt", "Params": {"password": "SECRET"}})), "\"password\" is not supported"),
    ] {
        let error = config::check(&with(values)).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("SECRET"), "{expected}: {error}");
    }
    assert!(config::check(&CaConfig { provider: "consul".into(), ..with(json!({})) }).is_err());
}

#[test]
fn stored_secrets_and_files_go_only_to_their_endpoint() {
    let stored = with(json!({}));
    let none = config::default_config();
    let resolve = |values| secrets::resolve(&with(values), &stored, &none).map(|checked| checked.config);
    assert_eq!(resolve(json!({"Token": "hidden"})).unwrap(), stored);
    for values in [
        json!({"Token": "hidden", "Address": "https://other"}),
        json!({"Token": "hidden", "TLSSkipVerify": true}),
        json!({"Token": "", "AuthMethod": approle("hidden")}),
        json!({"Token": "weft-sealed:v1:copied"}),
    ] {
        assert!(resolve(values).unwrap_err().to_string().contains("send the secret itself"));
    }
    let method = json!({"Type": "kubernetes", "Params": {"role": "r"}});
    let [here, there] =
        ["https://vault", "https://other"].map(|at| with(json!({"Address": at, "Token": "", "AuthMethod": method})));
    assert!(secrets::resolve(&here, &here, &none).is_ok() && secrets::resolve(&here, &none, &here).is_ok());
    assert!(secrets::resolve(&here, &stored, &none).is_err() && secrets::resolve(&there, &here, &here).is_err());
}

#[test]
fn secrets_are_sealed_and_follow_the_sealing_key() {
    let [old, new] = ["A", "E"].map(|digit| digit.repeat(43) + "=\n");
    let [both, old, new] = [new.clone() + &old, old, new].map(|text| Keyring::read(&text).unwrap());
    for values in [json!({}), json!({"Token": "", "AuthMethod": [approle("SECRET")]})] {
        let clear = vault::unsigned(domain().to_string(), &with(values), vec![]).unwrap();
        let sealed = seal::state::seal(&old, &CaState::default(), clear.clone()).unwrap();
        assert!(seal::state::has_clear_text(&clear) && !json!(sealed).to_string().contains("SECRET"));
        assert!(config::check(&sealed.config).is_ok() && seal::state::open_config(&new, &sealed.config).is_err());
        assert!(seal::state::seal(&Keyring::default(), &sealed, clear.clone()).is_err());
        assert_eq!(*seal::state::open(&new, &seal::state::reseal(&both, &sealed).unwrap().unwrap()), clear);
        let write = Command::CaUpdate { expected_modify_index: 0, ca: Box::new(sealed) };
        assert_eq!(feature::missing(&write, feature::REVISIONS).unwrap().level, feature::VAULT_CA);
    }
}

#[test]
fn only_another_provider_or_another_ca_in_vault_stages_a_root() {
    let mount = new_root(KeySpec::EcP256);
    let built_in = config::default_config();
    let configure = |state: &CaState, values, mount: Option<&CaRoot>| {
        let signed = mount.map(|mount| signed(mount, now(), DAY * 365));
        vault::configure(state, config::check(&with(values)).unwrap(), signed.as_ref(), &inputs(now()))
    };
    let first = rotation::bootstrap(&domain(), &built_in, &inputs(now()), &mut CaKey::generate).unwrap();
    let state = rotation::activate(&configure(&first, json!({}), Some(&mount)).unwrap(), now()).unwrap();
    assert!(accepts(&[&mount], state.active_root().unwrap(), now()));
    assert!(!accepts(&state.roots.iter().collect::<Vec<_>>(), &mount, now()), "proxies do not trust Vault's root");

    assert_eq!(configure(&state, json!({"LeafCertTTL": "2h"}), None).unwrap().roots, state.roots);
    assert!(configure(&state, json!({"Token": "unproven"}), None).is_err());
    assert_eq!(configure(&state, json!({"Token": "new"}), Some(&mount)).unwrap().roots, state.roots);
    assert!(rotation::staged(&configure(&state, json!({}), Some(&new_root(KeySpec::EcP256))).unwrap()).is_some());
    for state in [state, waiting(vec![])] {
        let back = rotation::plan(&state, &built_in, Activation::AtOnce, &inputs(now()), &mut CaKey::generate);
        assert!(matches!(back, Ok(Plan::Rotate(next)) if vault::can_sign(&next) && rotation::replaces_itself(&next)));
    }
}

#[test]
fn a_certificate_is_renewed_while_a_rotation_can_still_wait_and_after_its_end() {
    let mount = new_root(KeySpec::EcP256);
    let renew = |state: &CaState, at, days| vault::renew(state, &signed(&mount, at, DAY * days), &inputs(at));
    assert!(renew(&waiting(vec![]), now(), 7).unwrap_err().to_string().contains("max_lease_ttl"));
    let state = renew(&waiting(vec![]), now(), 10).unwrap();
    assert_eq!(vault::due_at(&state), Ok(Some(now().plus(DAY * 2))));
    for at in [now().plus(DAY * 2), now().plus(DAY * 11)] {
        let staged = renew(&state, at, 10).unwrap();
        assert_eq!((staged.active_root(), vault::due_at(&staged)), (state.active_root(), Ok(None)));
        assert!(accepts(&[&mount], rotation::staged(&staged).unwrap(), at));
    }
    let issuer = Issuer::read(&mount.root_cert, "").unwrap();
    assert!(issuer.lifetime(DAY * 9999, state.active_root(), now()).unwrap() < DAY * 3650);
    let last = renew(&waiting(vec![]), now(), 9999).unwrap();
    assert!(issuer.lifetime(DAY, last.active_root(), now()).unwrap_err().to_string().contains("renew it in Vault"));
}

#[test]
fn consuls_root_stays_trusted_until_an_operator_rotates() {
    let company = new_root(KeySpec::EcP256);
    let year = DAY * 365;
    let mount = below(&company, &p256(), "mount", now(), year * 5);
    let bundle = mount.root_cert.clone() + &company.root_cert;
    let restored = waiting(vec![CaRoot {
        root_cert: bundle,
        signing_key: PrivateKeyPem::default(),
        active: true,
        ..mount.clone()
    }]);
    assert!(vault::due_at(&restored).unwrap().unwrap() < now() && !rotation::replaces_itself(&restored));
    let state = vault::renew(&restored, &signed(&mount, now(), year), &inputs(now())).unwrap();
    assert!(
        accepts(&[&mount], state.active_root().unwrap(), now())
            && accepts(&[&company], state.active_root().unwrap(), now())
    );

    let at = now().plus(DAY * 180);
    let later = now().plus(DAY * 187);
    let next = signed(&mount, at, year);
    for (staged, is_trusted) in
        [(vault::renew(&state, &next, &inputs(at)), true), (vault::rotate(&state, &next, &inputs(at)), false)]
    {
        let pruned = rotation::prune(&rotation::activate(&staged.unwrap(), at).unwrap(), later).unwrap().unwrap();
        assert_eq!(accepts(&pruned.roots.iter().collect::<Vec<_>>(), &mount, later), is_trusted);
        assert!(accepts(&[&mount], pruned.active_root().unwrap(), later));
    }
}

#[test]
fn a_certificate_for_another_key_or_from_another_ca_is_refused() {
    let mount = new_root(KeySpec::EcP256);
    let other = new_root(KeySpec::EcP256);
    let key = p256();
    let foreign = below(&other, &key, "weft", now(), DAY).root_cert;
    for (key, answer, expected) in [
        (key, foreign, "is not signed by the next"),
        (p256(), below(&mount, &p256(), "weft", now(), DAY).root_cert, "no certificate has the key"),
        (p256(), "<html>".to_owned(), "expected a certificate"),
    ] {
        let error = Issuer::read(&mount.root_cert, &other.root_cert).unwrap().signed(key, &answer, now()).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// A valid configuration, changed by `values`.
fn with(values: Value) -> CaConfig {
    let valid = json!({"Address": "https://vault", "Token": "SECRET", "RootPKIPath": "root"});
    let config = [valid, values].iter().flat_map(|part| part.as_object().unwrap().clone()).collect();
    CaConfig { provider: "vault".into(), config, ..CaConfig::default() }
}

fn approle(secret_id: &str) -> Value {
    json!({"Type": "approle", "Params": {"role_id": "r", "secret_id": secret_id}})
}

fn waiting(roots: Vec<CaRoot>) -> CaState {
    vault::unsigned(domain().to_string(), &with(json!({})), roots).unwrap()
}

/// A CA whose certificate is signed by `issuer`.
fn below(issuer: &CaRoot, key: &CaKey, tag: &str, now: Timestamp, ttl: Duration) -> CaRoot {
    let own = root::generate(&RootParams { trust_domain: &domain(), tag, serial_number: 1, now, ttl }, key).unwrap();
    CaRoot {
        root_cert: cross_sign(&own, issuer, &domain(), CrossSignParams { serial_number: 2, now, ttl }).unwrap(),
        ..own
    }
}

/// The answer of a Vault whose root mount has this CA.
fn signed(mount: &CaRoot, at: Timestamp, ttl: Duration) -> Signed {
    let key = p256();
    let certificate = below(mount, &key, &inputs(at).tag, at, ttl).root_cert;
    Issuer::read(&mount.root_cert, &mount.root_cert).unwrap().signed(key, &certificate, at).unwrap()
}

/// Whether a verifier with these roots accepts the leaves of `signer`.
fn accepts(trusts: &[&CaRoot], signer: &CaRoot, at: Timestamp) -> bool {
    let end = End { leaf: &leaf(signer, "web", at), trusts };
    handshake(end, end, at).is_ok()
}
