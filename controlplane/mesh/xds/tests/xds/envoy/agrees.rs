//! Intentions, the rules compiled from them and a real Envoy allow and deny the same requests.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{Config, TestRng, TestRunner};
use weft_generators::{self as draw, Case, DESTINATION, DOMAIN, PROVIDER, SOURCES};
use weft_jwt::Signer;
use weft_mesh::authz::{check, compile, decide, evaluate};
use weft_mesh::request::Request;
use weft_model::config_entry::{ConfigEntry, Protocol};
use weft_model::intention::{Action, Intention, Rule};
use weft_names::spiffe::service_id;
use weft_state::StateView;
use weft_testkit::{Backend, free_port};
use weft_xds::set::ResourceSet;

use super::caller::{Answer, Caller};
use super::proxy::Envoy;
use crate::resources::authority;
use crate::resources::world::{Single, merge};

const CASES: usize = 16;
const REQUESTS: usize = 6;
const ISSUER: &str = "https://issuer.test";

/// Each random case of intentions has its own public listener, and each caller sends the requests to every listener.
#[tokio::test]
async fn envoy_decides_as_the_intentions_do() {
    let setting = |name: &str| std::env::var(name).ok().and_then(|value| value.parse().ok());
    let seed: u64 = setting("WEFT_SEED").unwrap_or_else(rand::random);
    let rounds = setting("WEFT_ROUNDS").unwrap_or(2);
    println!("set WEFT_SEED={seed} to repeat this run");
    let mut runner = TestRunner::new_with_rng(Config::default(), rng(seed));
    let ca = authority::real();
    let signer = Signer::new("a");
    let envoy = Envoy::start();
    let backend = Backend::of_heads().await;
    let app = backend.port;
    let callers: Vec<_> = SOURCES.iter().map(|name| (*name, Caller::new(&authority::real_leaf(&ca, name)))).collect();
    let mut asked = 0;
    for _ in 0..rounds {
        let cases: Vec<(u16, Case)> =
            (0..CASES).map(|_| (free_port(), draw_one(&mut runner, draw::case(protocol())))).collect();
        let mut set = ResourceSet::default();
        for (port, case) in &cases {
            merge(&mut set, &single(case, *port, app, &signer).resources(&ca));
        }
        envoy.take(set).await.unwrap();
        for (port, case) in &cases {
            let requests = draw_one(&mut runner, prop::collection::vec(draw::request(), REQUESTS));
            for (name, caller) in &callers {
                asked += put(*port, case, (name, caller), &requests, &signer, seed).await;
            }
        }
    }
    println!("{asked} requests");
}

/// The request with a JWT that has its claims.
fn signed(request: &Request, signer: &Signer) -> Request {
    let mut request = request.clone();
    for claims in request.tokens.values() {
        let mut claims = claims.clone();
        claims["iss"] = ISSUER.into();
        claims["exp"] = 4_000_000_000_u64.into();
        request.headers.push(("authorization".to_owned(), format!("Bearer {}", signer.sign(&claims)).into_bytes()));
    }
    request
}

async fn put(
    port: u16,
    case: &Case,
    (name, caller): (&str, &Caller),
    requests: &[Request],
    signer: &Signer,
    seed: u64,
) -> usize {
    let compiled = compile(&case.intentions, case.terms, DOMAIN);
    let id = service_id(name, "dc1", DOMAIN);
    let state = single(case, port, 1, signer).state(&authority::fixed());
    let may = check(&StateView::new(&state), &name.into(), &DESTINATION.into(), case.terms.default);
    let mut connection = caller.connect(port).await;
    for request in requests {
        let seen = case.terms.protocol.is_http().then_some(request);
        let expected = decide(&case.intentions, case.terms, &name.into(), seen);
        let context = || format!("WEFT_SEED={seed} {name} {request:?}\n{case:#?}\n{compiled:#?}");
        assert_eq!(evaluate(&compiled, &id, seen), expected, "{}", context());
        let is_layer4 = |intention: &Intention| matches!(intention.rule, Rule::Action(_)) && intention.jwt.is_none();
        let layer4 = case.intentions.iter().all(is_layer4);
        if layer4 || !case.terms.protocol.is_http() {
            assert_eq!(may, expected == Action::Allow, "check: {}", context());
        }
        let answer = connection.send(&signed(request, signer)).await;
        let found = match (&answer, case.terms.protocol) {
            // Envoy rejects some requests as invalid, independent of the intentions.
            (Answer::Http { status: 400, .. }, _) => {
                connection = caller.connect(port).await;
                continue;
            }
            (Answer::Http { status: 200, .. }, _) => Action::Allow,
            (Answer::Http { status: 403, .. }, Protocol::Http) | (Answer::Closed, Protocol::Tcp) => Action::Deny,
            (other, _) => panic!("{other:?}: {}", context()),
        };
        assert_eq!(found, expected, "{}", context());
    }
    requests.len()
}

fn protocol() -> impl Strategy<Value = Protocol> {
    prop::sample::select(&[Protocol::Http, Protocol::Http, Protocol::Http, Protocol::Tcp][..])
}

fn single(case: &Case, port: u16, app: u16, signer: &Signer) -> Single {
    let keys = STANDARD.encode(signer.key_set().to_string());
    let provider = serde_json::json!({ "Kind": "jwt-provider", "Name": PROVIDER, "Issuer": ISSUER,
        "JSONWebKeySet": { "Local": { "JWKS": keys } } });
    let intentions = case.entries.iter().filter(|entry| !entry.sources.is_empty()).cloned().map(Into::into);
    Single {
        default: case.terms.default,
        protocol: case.terms.protocol,
        entries: [ConfigEntry::decode(provider).unwrap()].into_iter().chain(intentions).collect(),
        port,
        app,
    }
}

pub(crate) fn draw_one<S: Strategy>(runner: &mut TestRunner, strategy: S) -> S::Value {
    strategy.new_tree(runner).unwrap().current()
}

pub(crate) fn rng(seed: u64) -> TestRng {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_be_bytes());
    TestRng::from_seed(proptest::test_runner::RngAlgorithm::ChaCha, &bytes)
}
