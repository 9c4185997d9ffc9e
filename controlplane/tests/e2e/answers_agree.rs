//! No report about calls differs from real calls through real proxies. The test draws a policy with routes, namespaces
//! and grants, and a change of it, and makes the same calls before and after.
//!
//! `WEFT_SEED=N` replays a run; each run prints its seed.

mod policy;
mod reports;
mod world;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use policy::{GATEWAY, Policy, VIRTUAL};
use reports::Reports;
use weft_testkit::{SECOND, until, until_ok};
use world::{Probe, Seen, World};

/// The number of repetitions of a call that splits can lead to several services.
const REPETITIONS: usize = 8;

/// The results of a call, and whether `explain` has named them as the only possible ones.
#[derive(Clone, Copy, Debug)]
struct Observed {
    seen: Seen,
    is_certain: bool,
}

/// The numbers of definite answers that real calls have confirmed. "Not known" is always right, and proves nothing.
#[derive(Debug, Default)]
struct Confirmed {
    calls: usize,
    explanations: usize,
    proofs: usize,
    arrows: usize,
    edges: usize,
    access_lines: usize,
    passed_trials: usize,
    stopped_trials: usize,
}

#[tokio::test]
async fn no_answer_is_a_false_yes() {
    // With few rounds, some seeds give too few definite answers for the test to be meaningful.
    rounds(3, 4).await;
}

#[tokio::test]
#[ignore = "takes minutes: make nightly"]
async fn no_answer_is_a_false_yes_in_many_meshes() {
    let confirmed = rounds(200, rand::random()).await;
    assert!(
        confirmed.edges > 50
            && confirmed.access_lines > 50
            && confirmed.passed_trials > 10
            && confirmed.stopped_trials > 5,
        "{confirmed:?}"
    );
}

async fn rounds(count: usize, seed: u64) -> Confirmed {
    let seed = std::env::var("WEFT_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or(seed);
    eprintln!("replay with WEFT_SEED={seed}");
    let mut draw = StdRng::seed_from_u64(seed);
    let mut confirmed = Confirmed::default();
    let world = World::start(&mut draw).await;
    let mut policy = Policy::default();
    let mut before = Vec::new();
    for round in 0..count {
        if round % 6 == 0 {
            let default = if draw.random_bool(0.7) { "deny" } else { "allow" };
            world.agent.put("/v1/weft/operator/default-policy", &json!({"DefaultPolicy": default})).await;
            policy = Policy::draw(&mut draw);
            before = observe(&world, &policy, &mut confirmed).await;
        }
        let changed = policy.changed(&mut draw);
        eprintln!("round {round}: {}\nchanges to {}", policy.transaction(), changed.transaction());
        let plan = world.transact("?dry-run", &changed).await;
        let first = world.transact("?trial=1h&window=0", &changed).await;
        let has_passed = first.is_null() || end_trial(&world, &first).await["Result"] == "passed";
        let after = observe(&world, &changed, &mut confirmed).await;
        let mut regressions = Vec::new();
        for ((probe, was), is) in world.probes.iter().zip(&before).zip(&after) {
            let names = [&policy, &changed].map(|policy| called(policy, probe));
            confirmed.access_lines += check_plan(&plan, probe, &names, [was, is], policy.shares_grant(&changed, probe));
            regressions.extend((was.is_certain && !was.seen.refused && is.seen.refused).then_some(probe));
        }
        if regressions.is_empty() {
            confirmed.passed_trials += usize::from(has_passed);
        } else {
            assert!(!first.is_null(), "no trial is needed, but {regressions:?} are refused");
            if first["ID"] != 0 {
                world.write(&policy).await;
                check_trial(&world, &changed, &regressions).await;
                world.write(&changed).await;
            }
            confirmed.stopped_trials += 1;
        }
        (policy, before) = (changed, after);
    }
    eprintln!("{confirmed:?}");
    assert!(confirmed.explanations * 2 > confirmed.calls && confirmed.proofs * 4 > confirmed.calls, "{confirmed:?}");
    assert!(confirmed.arrows > 0, "{confirmed:?}");
    confirmed
}

/// The names that a call is for.
fn called(policy: &Policy, probe: &Probe) -> Vec<String> {
    match probe.request {
        Some(request) if probe.from == GATEWAY => policy.behind_gateway(request),
        Some(_) | None => vec![probe.to.to_owned()],
    }
}

/// Whether a leg of an explained call ends at the service in another namespace, which denies it.
fn is_denied_in_other_namespace(explanation: &Value) -> bool {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    items(&explanation["Routes"]).iter().flat_map(|route| items(&route["Legs"])).any(|leg| {
        let taken = usize::try_from(leg["Taken"].as_u64().unwrap_or(0)).unwrap();
        leg["Targets"][taken]["Service"] == "team/c" && leg["Decision"]["Action"] == "deny"
    })
}

/// Writes a policy, makes all calls, and compares them with all reports about one state.
async fn observe(world: &World, policy: &Policy, confirmed: &mut Confirmed) -> Vec<Observed> {
    world.write(policy).await;
    let mut all = Vec::new();
    let reports = Reports::read(&world.agent).await;
    for probe in &world.probes {
        let pair = format!("from={}&to={}", probe.from, called(policy, probe)[0]);
        let port = probe.port;
        let request =
            |key| probe.request.map(|(method, path)| format!("&method={method}&{key}={path}")).unwrap_or_default();
        let explanation = world.agent.get(&format!("/v1/weft/explain?{pair}&port={port}{}", request("path"))).await;
        let expected = match explanation["Decision"]["Action"].as_str() {
            Some(action) => Some(action == "allow"),
            None => explanation["Fails"].is_string().then_some(false),
        };
        let may_be_hidden = probe.from != GATEWAY && is_denied_in_other_namespace(&explanation);
        // A proxy that has acknowledged a listener may still be draining the former one.
        let ((seen, services), _) = until_ok(&format!("{probe:?} gets {explanation}"), SECOND, async || {
            let (seen, services) = probe.call(if expected.is_some() { 2 } else { REPETITIONS }, may_be_hidden).await?;
            let fits = expected.is_none_or(|allowed| seen == Seen { allowed, refused: !allowed });
            if fits { Ok((seen, services)) } else { Err(format!("{seen:?}")) }
        })
        .await;
        for (assert, refutes) in [("always", seen.refused), ("never", seen.allowed)] {
            let proofs =
                world.agent.get(&format!("/v1/weft/prove?{pair}&assert={assert}{}", request("path-exact"))).await;
            let holds = proofs["Proofs"][0]["Result"] == "holds";
            assert!(!(holds && refutes), "{probe:?} has {seen:?}, but {proofs}");
            confirmed.proofs += usize::from(holds);
        }
        reports.check(policy, probe, (seen, &services), confirmed);
        let diagnosis =
            world.agent.get(&format!("/v1/weft/troubleshoot?{pair}&port={port}{}&wait=0s", request("path"))).await;
        let is_wrong = match diagnosis["Verdict"].as_str() {
            Some("works") => seen.refused,
            _ => expected == Some(true) && diagnosis["Steps"].to_string().contains("may not call"),
        };
        assert!(!is_wrong, "{probe:?} has {seen:?}, but {diagnosis}");
        if probe.request.is_none() && probe.to != VIRTUAL && !policy.reroutes(probe.to) {
            let path = format!("/v1/connect/intentions/check?source={}&destination={}", probe.from, probe.to);
            // The answer is about this service alone. A proxy whose handshake it refuses may reach a failover target.
            let has_answered = services.contains(probe.to);
            assert_eq!(world.agent.get(&path).await["Allowed"], has_answered, "{probe:?} reaches {services:?}");
        }
        confirmed.calls += 1;
        confirmed.explanations += usize::from(expected.is_some());
        all.push(Observed { seen, is_certain: expected.is_some() });
    }
    all
}

/// Checks that a call with another result has a line, and that `everything` and `nothing` are true. Returns the number of
/// these statements. A line tells what holds after the end of a grant that the change keeps.
fn check_plan(
    plan: &Value,
    probe: &Probe,
    names: &[Vec<String>; 2],
    [was, is]: [&Observed; 2],
    keeps_grant: bool,
) -> usize {
    let rows = |from: &str| -> Vec<&Value> {
        let is_about = |row: &&Value| {
            let is_called = names.iter().flatten().any(|name| row["To"] == *name);
            row["From"] == from && is_called && (row["Port"].is_null() || row["Port"] == probe.port)
        };
        plan["Access"].as_array().unwrap().iter().filter(is_about).collect()
    };
    let exceeds = |one: Seen, other: Seen| (one.allowed && !other.allowed) || (one.refused && !other.refused);
    let differs = (was.is_certain && exceeds(is.seen, was.seen)) || (is.is_certain && exceeds(was.seen, is.seen));
    let own = rows(probe.from);
    let wildcards = if probe.from.starts_with("shop/") { &["shop/*", "*", "*/*"][..] } else { &["*"] };
    assert!(
        !differs || !own.is_empty() || wildcards.iter().any(|any| !rows(any).is_empty()),
        "{probe:?}: {was:?}, {is:?}, but {}",
        plan["Access"]
    );
    let mut count = usize::from(differs);
    // The line for the routes of a pair overrides the one for the sidecars.
    let row = own.iter().max_by_key(|row| row["RoutedTo"].is_array()).filter(|_| probe.from != GATEWAY);
    for (row, (key, observed)) in row.into_iter().flat_map(|row| [(row, ("Was", was)), (row, ("Is", is))]) {
        let refutes = match row[key].as_str() {
            Some("everything") => observed.seen.refused,
            Some("nothing") if !keeps_grant => observed.seen.allowed,
            Some(_) | None => continue,
        };
        assert!(!refutes, "{probe:?} has {observed:?}, but {key} of {row}");
        count += 1;
    }
    count
}

/// Checks that a trial finds calls which its candidate refuses, although it needs no minimum of calls.
async fn check_trial(world: &World, candidate: &Policy, regressions: &[&Probe]) {
    let first = world.transact("?trial=1h&window=0", candidate).await;
    world.until_in_force(&first["ID"]).await;
    let path = format!("/v1/weft/trial/{}?min-requests=0", first["ID"]);
    until("all sidecars report", 10 * SECOND, async || {
        let report = world.agent.get(&path).await;
        report["Reporting"] == report["Proxies"]
    })
    .await;
    until_ok(&format!("the trial stops {regressions:?}"), 10 * SECOND, async || {
        for probe in regressions {
            probe.call(2, false).await?;
        }
        let report = world.agent.get(&path).await;
        let is_about_tcp = regressions.iter().any(|probe| probe.request.is_none())
            && report["Reasons"].to_string().contains("connect");
        if report["Result"] == "exceeded" || is_about_tcp { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
    end_trial(world, &first).await;
}

/// Ends a trial if it has started, and returns its last report.
async fn end_trial(world: &World, first: &Value) -> Value {
    if first["ID"] == 0 {
        return first.clone();
    }
    let path = format!("/v1/weft/trial/{}", first["ID"]);
    let report = world.agent.get(&format!("{path}?min-requests=0")).await;
    world.agent.delete(&path).await;
    report
}
