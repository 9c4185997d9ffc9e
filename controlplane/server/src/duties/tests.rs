#![allow(clippy::unwrap_used)]

use serde_json::json;
use weft_ca::CaKey;
use weft_ca::rotation::{self, Activation, PlanInputs};
use weft_ca::seal::field::Field;
use weft_host::now;
use weft_mesh::Unsealer as _;
use weft_model::acl::{AclOp, AuthMethod, Token, TokenForm};
use weft_model::ca::CaState;
use weft_model::config_entry::ConfigEntry;
use weft_model::feature::{LEVEL, SEALED_ENTRIES};
use weft_model::peering::{Dialer, PeerCluster, PeeringOp};
use weft_model::prepared_query::PreparedQuery;
use weft_model::secret::Secret;
use weft_model::{Envelope, RequestId};
use weft_state::StateView;

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// A state whose CA was created at `at`.
fn with_ca(at: Timestamp) -> State {
    let domain = weft_names::TrustDomain::of_cluster("30976b10-1e07-f80a-d0c2-d985611970e8").unwrap();
    let config = weft_ca::config::default_config();
    let ca = rotation::bootstrap(&domain, &config, &PlanInputs::new(at), &mut CaKey::generate).unwrap();
    after(&State::default(), Command::CaUpdate { expected_modify_index: 0, ca: Box::new(ca) })
}

fn after(state: &State, command: Command) -> State {
    let envelope = Envelope::new(RequestId { origin: 1, sequence: state.index() + 1 }, 0, now(), command);
    let outcome = weft_state::apply(state, state.index() + 1, &envelope);
    outcome.reply.unwrap();
    outcome.state
}

fn ca_of(state: &State) -> Arc<CaState> {
    StateView::new(state).ca().unwrap().value
}

/// The inputs for planning duties in a cluster whose servers support no feature level.
fn context(keys: &Keyring) -> PlanContext<'_> {
    PlanContext { now: now(), level: 0, default_policy: DefaultPolicy::Deny, keys }
}

/// The state after one round of all duties.
fn perform_all(mut state: State, at: Timestamp) -> State {
    let keys = Keyring::default();
    let context = PlanContext { now: at, ..context(&keys) };
    for duty in DUTIES {
        if let Some(command) = (duty.plan)(&state, context).unwrap() {
            state = after(&state, command);
        }
    }
    state
}

#[test]
fn a_new_ca_needs_no_duty() {
    let start = now();
    let state = with_ca(start);
    assert_eq!(ca_of(&perform_all(state.clone(), start)), ca_of(&state));
}

#[test]
fn an_ageing_root_is_replaced_and_then_pruned() {
    let start = now();
    let state = with_ca(start);
    let late = start.plus(HOUR * 24 * 365 * 10 - HOUR * 24 * 30);
    let state = perform_all(state, late);
    assert_eq!(ca_of(&state).roots.len(), 2);
    assert_eq!(ca_of(&perform_all(state.clone(), late)), ca_of(&state), "no duty activates a root");
    let activated = Box::new(rotation::activate(&ca_of(&state), late).unwrap());
    let state = after(&state, Command::CaUpdate { expected_modify_index: state.index(), ca: activated });
    let ca = ca_of(&state);
    assert_eq!((ca.roots.len(), ca.roots.iter().position(|root| root.active)), (2, Some(1)));
    let state = perform_all(state, late.plus(HOUR * 145));
    assert_eq!(ca_of(&state).roots.len(), 1);
}

#[test]
fn an_operators_root_is_left_to_the_operator() {
    let start = now();
    let state = with_ca(start);
    let key = CaKey::generate(weft_ca::KeySpec::from_config("ec", 256).unwrap()).unwrap();
    let mut wanted = weft_ca::config::default_config();
    wanted.config.insert("PrivateKey".into(), json!(key.private_pem().0));
    let plan =
        rotation::plan(&ca_of(&state), &wanted, Activation::AtOnce, &PlanInputs::new(start), &mut CaKey::generate);
    let rotation::Plan::Rotate(own) = plan.unwrap() else { panic!("a new key is a new root") };
    let state = after(&state, Command::CaUpdate { expected_modify_index: 1, ca: Box::new(own) });
    let late = start.plus(HOUR * 24 * 365 * 10 - HOUR * 24 * 30);
    let plan = ca::replace_ageing(&state, PlanContext { now: late, ..context(&Keyring::default()) }).unwrap();
    assert_eq!(plan, None);
}

#[test]
fn clear_keys_are_sealed_once_and_an_ageing_root_is_replaced_by_a_sealed_one() {
    use base64::Engine;
    let start = now();
    let keys = Keyring::read(&base64::engine::general_purpose::STANDARD.encode([7; 32])).unwrap();
    let context = PlanContext { now: start, ..context(&keys) };
    let state = with_ca(start);
    let key = CaKey::generate(weft_ca::KeySpec::EcP256).unwrap().private_pem().clone();
    let requesting = Box::new(CaState { request_key: Some(key.clone()), ..CaState::clone(&ca_of(&state)) });
    let state = after(&state, Command::CaUpdate { expected_modify_index: 1, ca: requesting });
    let state = after(&state, ca::seal_keys(&state, context).unwrap().unwrap());
    assert!(ca_of(&state).request_key.as_ref().is_some_and(weft_ca::seal::is_sealed));
    assert_eq!(weft_ca::seal::state::open_request(&keys, &ca_of(&state)).unwrap(), Some(key));
    assert!(ca_of(&state).roots[0].signing_key.0.starts_with("weft-sealed:"));
    assert_eq!(ca::seal_keys(&state, context).unwrap(), None);
    let none = Keyring::default();
    assert_eq!(ca::seal_keys(&with_ca(start), PlanContext { keys: &none, ..context }).unwrap(), None);
    let late = start.plus(HOUR * 24 * 365 * 10 - HOUR * 24 * 30);
    let state = after(&state, ca::replace_ageing(&state, PlanContext { now: late, ..context }).unwrap().unwrap());
    let roots = &ca_of(&state).roots;
    assert!(roots.len() == 2 && roots.iter().all(|root| root.signing_key.0.starts_with("weft-sealed:")));
}

#[test]
fn a_clear_secret_of_an_auth_method_is_sealed_unless_it_changes_meanwhile() {
    use weft_model::acl::{AclOp, AuthMethod};
    let config = json!({ "ServiceAccountJWT": "a.b.c" }).as_object().unwrap().clone();
    let method = AuthMethod { name: "k".into(), kind: "kubernetes".into(), config, ..AuthMethod::default() };
    let set = |method: &AuthMethod| Command::Acl(Box::new(AclOp::MethodSet(Box::new(method.clone()))));
    let state = after(&State::default(), set(&method));
    let keys = Keyring::read(&weft_settings::join_secret::generate()).unwrap();
    let context = context(&keys);
    let command = auth_method_secrets::seal(&state, context).unwrap().unwrap();
    let sealed = after(&state, command.clone());
    let stored = StateView::new(&sealed).auth_method("k").unwrap();
    assert_eq!(*keys.open_method(&stored.value).unwrap(), method);
    assert_ne!(*stored.value, method);
    assert_eq!(stored.modify_index, 1, "readers see no change");
    assert!(auth_method_secrets::seal(&sealed, context).unwrap().is_none());

    let newer = after(&state, set(&AuthMethod { description: "newer".into(), ..method }));
    let envelope = Envelope::new(RequestId { origin: 1, sequence: 9 }, 0, now(), command);
    assert_eq!(weft_state::apply(&newer, 3, &envelope).reply, Err(ApplyError::Stale));
}

#[test]
fn the_first_leaders_default_policy_is_written_once_all_servers_can_read_it() {
    let keys = Keyring::default();
    let state = State::default();
    assert_eq!(default_policy::write(&state, context(&keys)).unwrap(), None, "older servers do not know the command");
    let state = after(&state, Command::Level(LEVEL));
    let state = after(&state, default_policy::write(&state, context(&keys)).unwrap().unwrap());
    assert_eq!(StateView::new(&state).default_policy(), Some(DefaultPolicy::Deny));
    let next_leader = PlanContext { default_policy: DefaultPolicy::Allow, ..context(&keys) };
    assert_eq!(default_policy::write(&state, next_leader).unwrap(), None);
}

fn keyring(bytes: &[u8]) -> Keyring {
    use base64::Engine as _;
    let lines = bytes.iter().map(|byte| base64::engine::general_purpose::STANDARD.encode([*byte; 32]));
    Keyring::read(&lines.collect::<Vec<_>>().join("\n")).unwrap()
}

fn write_certificate(chain: &str, key: &str) -> Command {
    let entry = json!({"Kind": "inline-certificate", "Name": "shop", "Certificate": chain, "PrivateKey": key});
    Command::ConfigUpsert { entry: ConfigEntry::decode(entry).unwrap().into(), cas: None }
}

/// The private key of the certificate, as a server with these sealing keys opens it.
fn opened(state: &State, keys: &[u8]) -> Result<String, String> {
    let entry = StateView::new(state).config_entry(Kind::InlineCertificate, "shop").unwrap();
    let key = sealing::CertificateKeys(keyring(keys))
        .private_key(entry.value.document().unwrap())
        .map_err(|error| error.to_string())?;
    Ok(key.reveal().to_owned())
}

fn with_sealing_keys(mut state: State, bytes: &[u8]) -> State {
    let keys = keyring(bytes);
    for duty in DUTIES {
        if let Some(command) = (duty.plan)(&state, context(&keys)).unwrap() {
            assert!(weft_model::feature::missing(&command, state.level()).is_none());
            state = after(&state, command);
        }
    }
    state
}

fn contains_secret(state: &State) -> bool {
    serde_json::to_string(&StateView::new(state).config_entries(Kind::InlineCertificate)).unwrap().contains("k3y")
        || StateView::new(state).queries().iter().any(|query| query.value.token.reveal().contains("t0ken"))
}

#[test]
fn stored_keys_and_tokens_are_sealed_without_a_revision_and_follow_the_first_sealing_key() {
    // A key may begin like a sealed one.
    const KEY: &str = "weft-sealed:v1: k3y\nk3y";
    let query = PreparedQuery { name: "q".into(), token: "t0ken".into(), ..PreparedQuery::default() };
    let mut state = after(&with_ca(now()), Command::Level(SEALED_ENTRIES - 1));
    for command in [write_certificate("first", KEY), Command::QueryCreate(Box::new(query.clone()))] {
        assert_eq!(sealing::seal(&keyring(&[1]), &state, command.clone()).unwrap(), command, "older servers read it");
        state = after(&state, command);
    }
    let clear = after(&with_sealing_keys(state, &[1]), Command::Level(SEALED_ENTRIES));
    assert!(contains_secret(&clear));

    let sealed = with_sealing_keys(clear.clone(), &[1]);
    assert!(!contains_secret(&sealed) && sealed.differences(&clear).is_empty());
    assert_eq!(sealed.revisions().count(), clear.revisions().count());
    assert_eq!(with_sealing_keys(sealed.clone(), &[1]).index(), sealed.index());
    assert!(opened(&sealed, &[2]).unwrap_err().contains(keyring(&[1]).first_id().unwrap()));
    assert_eq!(opened(&with_sealing_keys(sealed.clone(), &[2]), &[1]).unwrap(), KEY, "what cannot be opened stays");
    assert_eq!(opened(&with_sealing_keys(sealed.clone(), &[2, 1]), &[2]).unwrap(), KEY);

    let write = |state: &State, keys: &Keyring, command| sealing::seal(keys, state, command).map(|it| after(state, it));
    for command in [write_certificate("first", KEY), Command::QueryUpdate(Box::new(query))] {
        let again = write(&sealed, &keyring(&[1]), command).unwrap();
        for topic in [Topic::ConfigKind(Kind::InlineCertificate), Topic::Queries] {
            assert_eq!(again.touched_at(&topic), sealed.touched_at(&topic), "an unchanged secret changes nothing");
        }
    }
    assert!(write(&sealed, &Keyring::default(), write_certificate("first", "other\nk3y")).is_err());
    let rewritten = write(&sealed, &keyring(&[3]), write_certificate("first", KEY)).unwrap();
    assert_eq!(opened(&rewritten, &[3]).unwrap(), KEY, "a write replaces the form of a lost sealing key");

    let renewed = write(&sealed, &keyring(&[1]), write_certificate("second", KEY)).unwrap();
    let changes = renewed.changes_of(renewed.index()).unwrap();
    let rotated = with_sealing_keys(renewed, &[2, 1]);
    let undo = Command::Txn(rotated.rollback(&changes, weft_state::history::LaterChanges::Refuse).unwrap());
    let undone = write(&rotated, &keyring(&[2]), undo).unwrap();
    assert!(undone.differences(&clear).is_empty() && !contains_secret(&undone));
    assert_eq!(opened(&undone, &[2]).unwrap(), KEY);
}

#[test]
fn the_secrets_of_tokens_follow_the_first_sealing_key() {
    use weft_model::feature::{SEALED_TOKENS, missing};
    let accessor = uuid::Uuid::from_u128(1 << 20);
    let place = accessor.to_string();
    let field = Field::TokenSecret(&place);
    let sealed_secret = keyring(&[1]).seal_field(field, &"t0ken".into()).unwrap();
    let token = Box::new(Token { accessor, sealed_secret, ..Token::default() });
    let create = Command::Acl(Box::new(AclOp::TokenSet { token, form: TokenForm::Create }));
    assert!(missing(&create, SEALED_TOKENS - 1).is_some());
    let state = with_sealing_keys(after(&after(&with_ca(now()), Command::Level(SEALED_TOKENS)), create), &[2, 1]);
    let stored = StateView::new(&state).token(accessor).unwrap().value;
    assert_eq!(keyring(&[2]).open_field(field, &stored.sealed_secret).unwrap().reveal(), "t0ken");
    assert!(keyring(&[1]).open_field(field, &stored.sealed_secret).is_err());
}

#[test]
fn a_sealing_key_is_unused_only_after_its_last_secret_is_sealed_again() {
    let both = keyring(&[2, 1]);
    let mut state = after(&with_ca(now()), Command::Level(SEALED_ENTRIES));
    assert!(unused_keys::find(&state, &both).is_empty(), "nothing is sealed yet");

    for number in 1..=2 {
        let id = uuid::Uuid::from_u128(number);
        let query = PreparedQuery { id, name: format!("q{number}"), token: "t0ken".into(), ..PreparedQuery::default() };
        state = with_sealing_keys(after(&state, Command::QueryCreate(Box::new(query))), &[1]);
    }

    let state = with_sealing_keys(state, &[2, 1]);
    assert!(unused_keys::find(&state, &both).is_empty(), "a round seals only one query");
    assert_eq!(unused_keys::find(&with_sealing_keys(state, &[2, 1]), &both), [2]);
}

/// The ID that the other cluster has for the peering.
const PEER_ID: uuid::Uuid = uuid::Uuid::from_u128(2);

fn dial_peer(secret: Secret) -> Command {
    let dialer = Dialer { peer_id: PEER_ID, secret, addresses: Default::default(), is_manual: false };
    let cluster = Arc::new(PeerCluster { trust_domain: "supplier.consul".into(), ..PeerCluster::default() });
    let id = uuid::Uuid::from_u128(1);
    PeeringOp::Dial { id, name: "supplier".into(), meta: Default::default(), dialer, cluster }.into()
}

#[test]
fn the_stream_secret_of_a_peering_follows_the_first_sealing_key() {
    let secret = Secret::from("stream secret");
    let mut state = after(&after(&with_ca(now()), Command::Level(LEVEL)), dial_peer(secret.clone()));

    // The last keyring cannot open the secret, which must then stay as it is.
    for (keys, opening, other) in [([1, 2], 1, 2), ([2, 1], 2, 1), ([3, 4], 2, 3)] {
        state = with_sealing_keys(state, &keys);

        let stored = &state.peering_by_id(uuid::Uuid::from_u128(1)).unwrap().dialer().unwrap().secret;
        assert_eq!(keyring(&[opening]).open_peering(PEER_ID, stored).unwrap(), secret);
        assert!(keyring(&[other]).open_peering(PEER_ID, stored).is_err());
        assert!(peering_secrets::seal(&state, context(&keyring(&keys))).unwrap().is_none());
    }
}

#[test]
fn each_kind_of_secret_keeps_its_sealing_key_in_use() {
    let old = keyring(&[1]);
    let all = keyring(&[2, 1, 3]);
    let empty = with_sealing_keys(after(&with_ca(now()), Command::Level(LEVEL)), &[2]);

    let mut method = AuthMethod { name: "pods".into(), kind: "kubernetes".into(), ..AuthMethod::default() };
    method.config.insert("ServiceAccountJWT".into(), json!("a.b.c"));
    let method = Box::new(old.seal_method(&method).unwrap());

    let accessor = uuid::Uuid::from_u128(1 << 20);
    let sealed_secret = old.seal_field(Field::TokenSecret(&accessor.to_string()), &"t0ken".into()).unwrap();
    let token = Box::new(Token { accessor, sealed_secret, ..Token::default() });

    for (kind, command) in [
        ("auth method", Command::Acl(Box::new(AclOp::MethodSet(method)))),
        ("token", Command::Acl(Box::new(AclOp::TokenSet { token, form: TokenForm::Create }))),
        ("peering", dial_peer(old.seal_peering(PEER_ID, &"stream secret".into()).unwrap())),
        ("certificate", sealing::seal(&old, &empty, write_certificate("chain", "k3y\nk3y")).unwrap()),
    ] {
        let state = after(&empty, command);
        assert_eq!(unused_keys::find(&state, &all), [3], "{kind}");
        assert_eq!(unused_keys::find(&with_sealing_keys(state, &[2, 1]), &all), [2, 3], "{kind}");
    }
}
