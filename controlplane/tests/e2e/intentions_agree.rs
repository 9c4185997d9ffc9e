//! Random intentions and requests must give the same result in the API's check, in a simple reference implementation,
//! in the compiled authorization, and in a real proxy. The examples of proofs must get the same decision by the same rule.
//!
//! `WEFT_SEED=N` replays a run; each run prints its seed.

mod proofs;
mod rules;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use weft_mesh::authz::{self, Authorization, Terms};
use weft_mesh::request;
use weft_model::config_entry::{self, ConfigEntry};
use weft_model::intention::{Action, DefaultPolicy};
use weft_names::spiffe::service_id;

use rules::{Request, Rule, Verdict, decide, deciding};
use weft_testkit::{BuiltInProxy, Handshake, Identity, Mesh, Plan, Protocol, SECOND, until_ok};

/// Service names that an unescaped regular expression would confuse.
const CALLERS: [&str; 4] = ["web", "w.b", "web-2", "cron"];
const SOURCES: [&str; 5] = ["web", "w.b", "web-2", "cron", "*"];
const ROUNDS: usize = 20;

pub(crate) fn generator() -> StdRng {
    let seed = std::env::var("WEFT_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or_else(rand::random);
    eprintln!("replay with WEFT_SEED={seed}");
    StdRng::seed_from_u64(seed)
}

/// The calling services with their leaf certificates.
async fn callers(mesh: &Mesh) -> Vec<(&'static str, Identity)> {
    let mut callers = Vec::new();
    for name in CALLERS {
        callers.push((name, Identity::of_service(&mesh.agent, name).await));
    }
    callers
}

/// Replaces the intentions `before` by `rules`.
async fn write(mesh: &Mesh, before: &[Rule], rules: &[Rule]) {
    for old in before.iter().filter(|old| !rules.iter().any(|new| new.concerns_same(old))) {
        mesh.agent.forget_intention(old.source, old.destination).await;
    }
    for rule in rules {
        match &rule.verdict {
            Verdict::Allow => mesh.agent.intend(rule.source, rule.destination, "allow").await,
            Verdict::Deny => mesh.agent.intend(rule.source, rule.destination, "deny").await,
            Verdict::ByRequest(permissions) => {
                let permissions: Vec<_> = permissions.iter().map(rules::Permission::to_json).collect();
                mesh.agent.permit(rule.source, rule.destination, &json!(permissions)).await;
            }
        }
    }
}

/// The intentions that a new test mesh has.
fn initial(mesh: &Mesh) -> Vec<Rule> {
    let allow_web = Rule { source: "web", destination: "api", verdict: Verdict::Allow };
    if mesh.plan.default == "deny" { vec![allow_web] } else { Vec::new() }
}

fn draw_rules(draw: &mut StdRng, mut verdict: impl FnMut(&mut StdRng, &str) -> Verdict) -> Vec<Rule> {
    let mut rules = Vec::new();
    for destination in ["api", "*"] {
        for source in SOURCES {
            if draw.random_bool(0.4) {
                rules.push(Rule { source, destination, verdict: verdict(draw, destination) });
            }
        }
    }
    rules
}

fn allow_or_deny(draw: &mut StdRng) -> Verdict {
    if draw.random() { Verdict::Allow } else { Verdict::Deny }
}

async fn agree_for_tcp(plan: Plan) {
    let mut draw = generator();
    let mesh = plan.start().await;
    let callers = callers(&mesh).await;
    let compiled = Compiler::of(&mesh).await;
    let mut before = initial(&mesh);
    for _ in 0..ROUNDS {
        let rules = draw_rules(&mut draw, |draw, _| allow_or_deny(draw));
        write(&mesh, &before, &rules).await;
        let authorization = compiled.compile(&mesh).await;
        for (name, identity) in &callers {
            let allowed = decide(&rules, mesh.plan.default == "allow", name, &Request::default());
            assert_eq!(mesh.agent.check(name, "api").await, allowed, "check of {name} under {rules:?}");
            assert_eq!(compiled.judge(&authorization, name, None), allowed, "{name} compiled under {rules:?}");
            for is_allowed in [true, false] {
                let expected = if is_allowed == allowed { "broken" } else { "holds" };
                assert_eq!(proofs::proof(&mesh, name, is_allowed, "").await["Result"], expected, "{name} {rules:?}");
            }
            let what = format!("{name} to api is {allowed} under {rules:?}");
            until_ok(&what, SECOND, async || {
                let answer = match Handshake::dial_13(mesh.api.public, Some(identity)).await {
                    Ok(mut handshake) => handshake.exchange(b"hello\n").await,
                    refusal => refusal.map(drop).map(|()| String::new()),
                };
                if answer.is_ok() == allowed { Ok(()) } else { Err(format!("{answer:?}")) }
            })
            .await;
        }
        before = rules;
    }
}

#[tokio::test]
async fn all_agree_for_tcp_where_the_default_allows() {
    agree_for_tcp(Plan::of(Protocol::Tcp)).await;
}

#[tokio::test]
async fn all_agree_for_tcp_where_the_default_denies() {
    agree_for_tcp(Plan::of(Protocol::Tcp).denying()).await;
}

/// The HTTP status for a request from a client without a sidecar, which uses this certificate.
async fn status(mesh: &Mesh, identity: &Identity, request: &Request) -> Result<u16, String> {
    let mut handshake = Handshake::dial_13(mesh.api.public, Some(identity)).await?;
    let answer = handshake.request(request.to_bytes().as_bytes()).await?;
    answer.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or(answer)
}

async fn agree_for_http(plan: Plan) {
    let mut draw = generator();
    let mesh = plan.start().await;
    let callers = callers(&mesh).await;
    let compiled = Compiler::of(&mesh).await;
    let mut before = initial(&mesh);
    for _ in 0..ROUNDS {
        let rules = draw_rules(&mut draw, |draw, destination| {
            if draw.random_bool(0.6) && destination != "*" {
                Verdict::ByRequest(rules::Permission::draw_some(draw))
            } else {
                allow_or_deny(draw)
            }
        });
        write(&mesh, &before, &rules).await;
        let authorization = compiled.compile(&mesh).await;
        for _ in 0..10 {
            let (name, identity) = callers.choose(&mut draw).unwrap();
            let request = Request::draw(&mut draw);
            let allowed = decide(&rules, mesh.plan.default == "allow", name, &request);
            let is_judged_by_request =
                deciding(&rules, name).is_some_and(|rule| matches!(rule.verdict, Verdict::ByRequest(_)));
            let checked = mesh.agent.check(name, "api").await;
            // `intentions/check` gets no HTTP request, so it denies callers whose intention has permissions.
            assert_eq!(checked, allowed && !is_judged_by_request, "check of {name} under {rules:?}");
            let judged = compiled.judge(&authorization, name, Some(&request.as_judged()));
            assert_eq!(judged, allowed, "{request:?} of {name} compiled under {rules:#?}");
            let proof = proofs::proof(&mesh, name, allowed, &request.as_conditions()).await;
            assert_eq!(proof["Result"], "broken", "{request:?} of {name} refutes {proof} under {rules:#?}");
            let wanted = if allowed { 200 } else { 403 };
            let what = format!("{name} gets {wanted} for {request:?} under {rules:#?}");
            until_ok(&what, SECOND, async || match status(&mesh, identity, &request).await? {
                found if found == wanted => Ok(()),
                other => Err(other.to_string()),
            })
            .await;
        }
        for (name, identity) in callers.sample(&mut draw, 2) {
            proofs::examples_agree(&mesh, name, identity).await;
        }
        before = rules;
    }
}

#[tokio::test]
async fn all_agree_for_http_where_the_default_allows() {
    agree_for_http(Plan::of(Protocol::Http)).await;
}

#[tokio::test]
async fn all_agree_for_http_where_the_default_denies() {
    agree_for_http(Plan::of(Protocol::Http).denying()).await;
}

#[tokio::test]
async fn all_agree_with_the_built_in_proxy() {
    agree_for_tcp(Plan::of(Protocol::Tcp).denying().with_built_in(BuiltInProxy::Callee)).await;
    agree_for_http(Plan::of(Protocol::Http).with_built_in(BuiltInProxy::Callee)).await;
}

/// Compiles the agent's intentions inside the test, with the control plane's code.
struct Compiler {
    trust_domain: String,
    terms: Terms,
}

impl Compiler {
    async fn of(mesh: &Mesh) -> Self {
        let default = if mesh.plan.default == "allow" { DefaultPolicy::Allow } else { DefaultPolicy::Deny };
        let protocol = config_entry::Protocol::parse(mesh.plan.protocol.name());
        let terms = Terms { default, protocol, guard_paths: true };
        Self { trust_domain: mesh.agent.trust_domain().await, terms }
    }

    async fn compile(&self, mesh: &Mesh) -> Authorization {
        let entries = mesh.agent.get("/v1/config/service-intentions").await;
        let mut intentions = Vec::new();
        for mut entry in entries.as_array().unwrap().clone() {
            // The API adds `CreateIndex` and `ModifyIndex`, which `decode` does not accept.
            entry.as_object_mut().unwrap().retain(|key, _| key != "CreateIndex" && key != "ModifyIndex");
            let ConfigEntry::ServiceIntentions(entry) = ConfigEntry::decode(entry).unwrap() else { continue };
            intentions.extend(entry.intentions(0, 0));
        }
        intentions.sort_by_key(|intention| std::cmp::Reverse(intention.precedence));
        authz::compile(&intentions, self.terms, &self.trust_domain)
    }

    fn judge(&self, authorization: &Authorization, caller: &str, request: Option<&request::Request>) -> bool {
        let id = service_id(caller, "dc1", &self.trust_domain);
        authz::evaluate(authorization, &id, request) == Action::Allow
    }
}
