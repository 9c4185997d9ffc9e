//! Canaries against a real state: entries and statistics in, revisions out.
#![allow(clippy::unwrap_used)]

use serde_json::{Value, json};
use weft_model::Command;
use weft_model::config_entry::canary::BOUNDS_MS;
use weft_model::config_entry::{ConfigEntry, Kind, ServiceRouter, ServiceSplitter};
use weft_model::feature::{CANARIES, DERIVED_CANARIES, RETURNING_CANARIES};
use weft_state::State;
use weft_state::history::LaterChanges;

use super::*;

/// A mesh in which `api` has the subsets `v1`, `v2` and `v3`.
#[derive(Clone)]
pub(super) struct World {
    state: State,
    pub(super) now: Timestamp,
    pub(super) observed: Observation,
}

impl World {
    pub(super) fn new() -> Self {
        Self::at(CANARIES)
    }

    fn at(level: u32) -> Self {
        let observed = Observation { healthy: [("dc1".into(), [2, 1])].into(), ..Observation::default() };
        let mut world = Self { state: State::default(), now: Timestamp(1), observed };
        world.run(Command::Level(level));
        world.write("proxy-defaults", json!({"Name": "global", "Config": {"protocol": "http"}}));
        world.write("service-resolver", json!({"Subsets": {"v1": {}, "v2": {}, "v3": {}}}));
        world
    }

    fn run(&mut self, command: Command) {
        let applied = self.state.after(command, self.now);
        applied.reply.unwrap();
        self.state = applied.state;
    }

    fn write(&mut self, kind: &str, fields: Value) {
        let entry = entry(kind, fields);
        entry.validate().unwrap();
        self.run(Command::ConfigUpsert { entry: Box::new(entry), cas: None });
    }

    /// Writes the canary with further fields, and lets the leader decide once.
    pub(super) fn start(&mut self, fields: Value) -> String {
        self.write("canary", settings(fields));
        self.round()
    }

    pub(super) fn canary(&self) -> &Canary {
        StateView::untracked(&self.state).document("api").unwrap()
    }

    fn change(&mut self, decide: impl FnOnce(&Situation<'_>) -> Decision) -> String {
        let view = &StateView::untracked(&self.state);
        let canary = self.canary();
        let situation =
            Situation { view, default: DefaultPolicy::Deny, canary, observed: &self.observed, now: self.now };
        match decide(&situation) {
            Decision::Wait(why) => format!("wait: {why}"),
            Decision::Change(change) => {
                let note = change.note(canary);
                self.state = self.state.with(&situation.operations(&change).unwrap(), self.now).unwrap();
                (self.observed.windows, self.observed.covered) = Default::default();
                note
            }
        }
    }

    pub(super) fn round(&mut self) -> String {
        self.change(decide)
    }

    fn act(&mut self, action: Action) -> String {
        self.change(|situation| {
            situation
                .act(action)
                .map_or_else(|error| Decision::Wait(error.to_string()), |change| Decision::Change(change.unwrap()))
        })
    }

    /// Lets the leader decide about these calls of a whole interval.
    fn judge(&mut self, old: Sample, new: Sample) -> String {
        let all = Samples { old, new };
        (self.observed.windows, self.observed.covered) =
            (Windows { all, recent: all, enforced: all }, Duration::from_secs(10));
        self.round()
    }

    fn pass(&mut self) -> String {
        self.judge(calls(400, 4, 3.0), calls(100, 1, 3.0))
    }

    fn splits(&self) -> String {
        let entry = StateView::untracked(&self.state).entry_in_effect(Kind::ServiceSplitter, "api");
        let splitter = entry.as_ref().and_then(|entry| entry.value.document::<ServiceSplitter>());
        let splits = splitter.iter().flat_map(|it| &it.splits);
        Vec::from_iter(splits.map(|it| format!("{}{}={}", it.service, it.service_subset, it.weight))).join(" ")
    }

    fn routes(&self) -> Value {
        json!(StateView::untracked(&self.state).document::<ServiceRouter>("api").map(|router| &router.routes))
    }
}

fn decide(situation: &Situation<'_>) -> Decision {
    situation.decide()
}

fn merged(mut base: Value, fields: Value) -> Value {
    base.as_object_mut().unwrap().extend(serde_json::from_value::<serde_json::Map<_, _>>(fields).unwrap());
    base
}

fn entry(kind: &str, fields: Value) -> ConfigEntry {
    ConfigEntry::decode(merged(json!({"Kind": kind, "Name": "api"}), fields)).unwrap()
}

fn settings(fields: Value) -> Value {
    merged(
        json!({"From": "v1", "To": "v2", "Steps": [20, 50, 100], "Interval": "10s", "Deadline": "60s", "MinRequests": 20}),
        fields,
    )
}

fn started(fields: Value) -> World {
    let mut world = World::new();
    begins(&world.start(fields), "step ");
    world
}

pub(super) fn calls(responses: u64, errors: u64, millis: f64) -> Sample {
    let mut buckets = Sample::default().buckets;
    buckets[BOUNDS_MS.partition_point(|bound| *bound < millis)] = responses;
    Sample { responses, attempts: responses, errors, ..Sample::timed(buckets, Some(millis)) }
}

fn splitter(weights: &[(&str, u32)]) -> Value {
    json!({"Splits": Value::from_iter(weights.iter().map(|(subset, weight)| json!({"ServiceSubset": subset, "Weight": weight})))})
}

#[track_caller]
fn begins(found: &str, wanted: &str) {
    assert!(found.starts_with(wanted), "found {found:?}, wanted {wanted:?}");
}

#[test]
fn each_step_is_a_revision_and_the_same_file_changes_nothing() {
    let mut world = started(json!({}));
    assert_eq!(world.splits(), "v1=80 v2=20");
    assert_eq!(
        world.pass(),
        "step 50%: step 20% has passed (v2: 100 requests, 1.0% errors, p95 3.9ms; v1: 400 requests, 1.0% errors, p95 3.9ms)"
    );
    for splits in ["v1=0 v2=100", "v2=100"] {
        world.pass();
        let before = world.state.clone();
        world.write("canary", settings(json!({"Status": {"Phase": "paused"}})));
        assert_eq!((world.splits().as_str(), world.state.differences(&before)), (splits, vec![]));
    }
    let events = &world.canary().progress.as_ref().unwrap().events;
    assert_eq!(events.iter().filter_map(|event| world.state.revision(event.revision)).count(), 4);
    assert_eq!(world.canary().phase(), Phase::Promoted);
    assert_eq!(
        StateView::untracked(&State::decode(&world.state.encode()).unwrap()).document("api"),
        Some(world.canary())
    );
    begins(&world.start(json!({"From": "v2", "To": "v3"})), "step 20%");
    assert_eq!(world.splits(), "v2=80 v3=20");
}

#[test]
fn figures_pass_fail_or_delay_a_step() {
    let fixed = json!({"MaxErrorRate": 5});
    let good = calls(400, 4, 3.0);
    let mut with_outliers = calls(980, 0, 240.0);
    with_outliers += &calls(20, 0, 5100.0);
    for (bounds, old, new, wanted) in [
        (&fixed, good, calls(100, 5, 3.0), "step 50%"),
        (&fixed, good, calls(100, 6, 3.0), "wait: v2 has 6.0% errors, and the bound is 5%"),
        (&fixed, good, calls(20, 4, 3.0), "rolled back: v2 has 20.0% errors"),
        (&fixed, good, calls(19, 5, 3.0), "wait: too few requests: v2 has had 19 of 20"),
        (&fixed, good, calls(5, 5, 3.0), "rolled back"),
        (&fixed, good, Sample { retries: 100, ..good }, "rolled back: v2 has 20.8% errors"),
        (&fixed, good, Sample { client_errors: 300, ..good }, "rolled back: v2 has 75.0% responses with 4xx"),
        (&fixed, good, Sample { attempts: 500, ..good }, "wait: v2 has not answered 20.0%"),
        (&fixed, good, Sample { attempts: 20, ..Sample::default() }, "rolled back: v2 has not answered 100.0%"),
        (&fixed, calls(400, 0, 20_000.0), Sample { attempts: 20, ..Sample::default() }, "wait: too few requests"),
        (&json!({"Header": [{"Name": "x", "Present": true}]}), good, calls(20, 0, 60.0), "step 20%"),
        (&json!({"MaxLatency": "200ms"}), good, with_outliers, "rolled back"),
        (&fixed, good, calls(20, 0, 60.0), "rolled back: v2 has a latency of"),
        (&fixed, good, calls(400, 0, 20.0), "step 50%"),
        (&fixed, calls(400, 0, 999.0), calls(400, 0, 1001.0), "step 50%"),
        (&fixed, Sample::default(), good, "step 50%"),
        (&json!({"MaxErrorRate": 0}), good, calls(100, 1, 3.0), "rolled back"),
        (&json!({}), Sample::default(), good, "wait: too few requests: v1 has had 0"),
        (&json!({}), calls(400, 80, 3.0), calls(100, 22, 3.0), "step 50%"),
        (&json!({}), good, calls(100, 20, 3.0), "rolled back: v2 has 20.0% errors, and v1 has 1.0%"),
        (&json!({"MaxLatency": "200ms"}), good, calls(400, 0, 120.0), "step 50%"),
        (&json!({"MaxLatency": "200ms"}), good, calls(400, 0, 220.0), "rolled back"),
        (&json!({"MaxLatencyRatio": 1.5}), good, calls(400, 0, 20.0), "rolled back"),
    ] {
        begins(&started(bounds.clone()).judge(old, new), wanted);
    }
}

#[test]
fn the_last_step_is_compared_with_the_step_before() {
    let mut world = started(json!({"Steps": [50, 100]}));
    world.pass();
    begins(&world.judge(Sample::default(), calls(100, 0, 300.0)), "rolled back: v2 has a latency of");
    assert_eq!(world.splits(), "v1=100");
}

#[test]
fn recent_errors_end_a_long_good_step() {
    let mut world = started(json!({"MaxErrorRate": 5}));
    (world.observed.windows.all.new, world.observed.windows.recent.new) = (calls(90_000, 50, 3.0), calls(200, 50, 3.0));
    begins(&world.round(), "rolled back: in the last seconds, v2 has 25.0% errors");
}

#[test]
fn missing_reports_wait_until_the_deadline_but_do_not_hide_errors() {
    let mut world = started(json!({}));
    world.observed.gap = Some("a gap".to_owned());
    begins(&world.clone().judge(calls(100, 0, 3.0), calls(100, 50, 3.0)), "rolled back");
    assert_eq!(world.pass(), "wait: a gap");
    world.now = world.now.plus(Duration::from_secs(60));
    begins(&world.pass(), "rolled back: the deadline of 1m0s has passed: a gap");
    world.write("service-splitter", splitter(&[("v1", 70), ("v2", 30)]));
    world.act(Action::Abort);
    assert_eq!(world.splits(), "v1=100");
    world.observed.gap = None;
    assert_eq!(world.start(json!({})), "wait: ");
    begins(&world.start(json!({"Release": "fixed"})), "step 20%");
}

#[test]
fn a_change_of_the_splitter_pauses_and_stays() {
    let mut world = started(json!({}));
    world.write("service-splitter", splitter(&[("v1", 10), ("v2", 40), ("v3", 50)]));
    begins(&world.pass(), "paused: somebody has changed the service-splitter in revision");
    world.now = world.now.plus(Duration::from_secs(600));
    begins(&world.judge(calls(100, 0, 3.0), calls(100, 50, 3.0)), "wait: somebody");
    let mut deleted = world.clone();
    deleted.run(Command::ConfigDelete { kind: Kind::Canary, name: "api".into(), cas: None });
    assert_eq!(deleted.splits(), "v1=10 v2=40 v3=50");
    for (action, splits) in
        [(Action::Resume, "v1=40 v2=10 v3=50"), (Action::Promote, "v2=50 v3=50"), (Action::Abort, "v1=50 v3=50")]
    {
        let mut world = world.clone();
        world.act(action);
        begins(&world.round(), "wait");
        assert_eq!(world.splits(), splits);
    }
}

#[test]
fn the_rollback_of_a_step_pauses_the_canary() {
    let mut world = started(json!({}));
    world.pass();
    let changes = world.state.changes_of(world.state.index()).unwrap();
    world.run(Command::Txn(world.state.rollback(&changes, LaterChanges::Refuse).unwrap()));
    begins(&world.pass(), "wait: the weights stay");
    assert_eq!(world.splits(), "v1=80 v2=20");
    begins(&world.judge(calls(100, 0, 3.0), calls(100, 50, 3.0)), "rolled back");
    world.write("canary", settings(json!({"Release": "next"})));
    let changes = world.state.changes_of(world.state.index()).unwrap();
    world.run(Command::Txn(world.state.rollback(&changes, LaterChanges::Refuse).unwrap()));
    assert_eq!(world.canary().phase(), Phase::RolledBack);
}

#[test]
fn a_paused_canary_keeps_its_step_and_is_still_rolled_back() {
    let mut world = started(json!({}));
    world.act(Action::Pause);
    begins(&world.pass(), "wait: the weights stay");
    world.observed.healthy.insert("dc2".into(), [0, 1]);
    begins(&world.judge(calls(100, 0, 3.0), calls(100, 50, 3.0)), "paused: v2 must be rolled back, but v1 has no");
    assert_eq!(world.act(Action::Abort), "wait: v1 has no healthy instance in dc2");
    let mut replaced = world.clone();
    replaced.start(json!({"Release": "next"}));
    assert_eq!(replaced.splits(), "v1=80 v2=20");
    world.observed.healthy = [("dc1".into(), [1, 0])].into();
    assert_eq!(world.act(Action::Promote), "wait: v2 has no healthy instance in dc1");
    begins(&world.round(), "rolled back: v2 has no healthy instance");
    assert_eq!(world.act(Action::Promote), "wait: it is rolled back, and cannot be promoted");
}

#[test]
fn a_deleted_or_replaced_canary_is_taken_back() {
    let mut world = started(json!({}));
    world.write("canary", settings(json!({"Deadline": "1h"})));
    assert_eq!(world.splits(), "v1=80 v2=20");
    world.write("canary", settings(json!({"To": "v3", "Mirror": 100})));
    assert_eq!(world.splits(), "v1=100");
    begins(&world.round(), "step mirror");
    world.run(Command::ConfigDelete { kind: Kind::Canary, name: "api".into(), cas: None });
    assert_eq!((world.splits().as_str(), world.routes()), ("v1=100", Value::Null));
}

#[test]
fn mirror_and_header_steps_keep_the_routes_of_the_service() {
    let mut world = World::new();
    let header = json!([{"Name": "x-canary", "Exact": "yes"}]);
    let path = |prefix: &str| json!({"HTTP": {"PathPrefix": prefix}});
    let own = json!([
        {"Match": path("/admin"), "Respond": {"Status": 403}},
        {"Match": path("/old"), "Destination": {"ServiceSubset": "v3"}},
        {"Match": path("/v1"), "Destination": {"PrefixRewrite": "/"}},
    ]);
    world.write("service-router", json!({"Routes": own}));
    let own = world.routes();
    world.start(json!({"Mirror": 50, "Header": header}));
    let mirror = json!([{"Service": "api", "ServiceSubset": "v2", "Percent": 50.0}]);
    assert_eq!(world.routes()[2]["Destination"], json!({"PrefixRewrite": "/", "Mirror": mirror}));
    begins(&world.pass(), "step header");
    let copy = |http: Value, to: Value| {
        json!({
            "Name": "weft-canary",
            "Match": {"HTTP": merged(http, json!({"Header": header}))},
            "Destination": merged(to, json!({"Service": "api", "ServiceSubset": "v2"})),
        })
    };
    let rewritten = copy(json!({"PathPrefix": "/v1"}), json!({"PrefixRewrite": "/"}));
    assert_eq!(world.routes(), json!([own[0], own[1], rewritten, own[2], copy(json!({}), json!({}))]));
    assert_eq!(world.splits(), "v1=100 v2=0");
    world.pass();
    assert_eq!(world.routes(), own);
}

#[test]
fn a_failed_check_changes_no_route() {
    let services = json!({"From": "api", "To": "next"});
    let allow = |to: &str| json!({"Name": to, "Sources": [{"Name": "web", "Action": "allow"}]});
    for (kind, fields, canary, wanted) in [
        ("proxy-defaults", json!({"Name": "global"}), json!({}), "api has the protocol tcp"),
        (
            "proxy-defaults",
            json!({"Name": "global", "Config": {"report_interval_ms": 30_000}}),
            json!({}),
            "Deadline must be at least 1m10s",
        ),
        ("service-splitter", splitter(&[("v3", 100)]), json!({}), "the service-splitter of api sends no calls to v1"),
        ("service-defaults", json!({}), json!({"From": "api"}), "api and v2 overlap"),
        ("service-defaults", json!({"Name": "next", "Protocol": "grpc"}), services.clone(), "discovery chain"),
        ("service-intentions", allow("api"), services.clone(), "next refuses web, which api admits"),
        (
            "service-intentions",
            json!({"Name": "next", "Sources": [{"Name": "*", "Action": "allow"}]}),
            services.clone(),
            "next admits",
        ),
    ] {
        let mut world = World::new();
        world.write(kind, fields);
        let splits = world.splits();
        begins(&world.start(canary), &format!("pending: {wanted}"));
        world.now = world.now.plus(Duration::from_secs(60));
        begins(&world.round(), "not started");
        assert_eq!(world.splits(), splits);
    }
    let mut world = World::new();
    world.write("service-intentions", allow("api"));
    world.observed.healthy.insert("dc2".into(), [1, 0]);
    assert_eq!(world.start(services), "pending: next has no healthy instance in dc2");
    world.write("service-intentions", allow("next"));
    world.observed.healthy.insert("dc2".into(), [1, 1]);
    world.round();
    assert_eq!(world.splits(), "=80 next=20");
}

#[test]
fn invalid_settings_name_their_field() {
    for (field, value) in [
        ("Steps", json!([50, 20])),
        ("Steps", json!([0])),
        ("Steps", json!([101])),
        ("Steps", json!([100])),
        ("To", json!("v1")),
        ("From", json!("")),
        ("From", json!("bank/payments")),
        ("Interval", json!("0s")),
        ("Deadline", json!("10s")),
        ("MinRequests", json!(0)),
        ("MaxErrorRate", json!(-1)),
        ("MaxLatency", json!("1m")),
        ("MaxLatencyRatio", json!(0.5)),
        ("Percentile", json!(0.95)),
        ("Mirror", json!(0)),
        ("Header", json!([{"Name": "x"}])),
    ] {
        let faults = entry("canary", settings(json!({field: value}))).validate().unwrap_err().to_string();
        assert!(faults.contains(field), "{field}: {faults}");
    }
}

fn resolver(default: &str) -> Value {
    json!({"DefaultSubset": default, "Subsets": {"v1": {}, "v2": {}, "v3": {}}})
}

impl World {
    /// A new cluster, in which a canary from the default subset `v1` to `v2` runs.
    fn derived(fields: Value) -> Self {
        let mut world = Self::at(DERIVED_CANARIES);
        world.write("service-resolver", resolver("v1"));
        begins(&world.start(fields), "step ");
        world
    }

    fn refusal(&self, command: Command) -> String {
        self.state.after(command, self.now).reply.unwrap_err().to_string()
    }
}

fn deletion() -> Command {
    Command::ConfigDelete { kind: Kind::Canary, name: "api".into(), cas: None }
}

#[test]
fn a_promotion_lasts_until_somebody_writes_other_weights() {
    let mut world = World::derived(json!({}));
    let entry = Box::new(entry("service-resolver", resolver("v2")));
    assert!(world.refusal(Command::ConfigUpsert { entry, cas: None }).contains("weft canary promote api"));
    world.write("service-resolver", merged(resolver("v1"), json!({"ConnectTimeout": "1s"})));
    assert_eq!(world.splits(), "v1=80 v2=20");
    world.act(Action::Promote);
    world.write("service-resolver", resolver("v1"));
    assert_eq!(world.splits(), "v2=100");
    assert!(StateView::untracked(&world.state).document::<ServiceSplitter>("api").is_none());
    assert!(world.refusal(deletion()).contains("make it the DefaultSubset"));

    let mut next = world.clone();
    next.start(json!({"From": "v2", "To": "v3"}));
    assert_eq!(next.splits(), "v2=80 v3=20");
    next.act(Action::Abort);
    assert_eq!(next.splits(), "v2=100");

    for default in ["v2", "v1"] {
        world.write("service-resolver", resolver(default));
        assert_eq!(world.splits(), "");
    }
    world.run(deletion());
}

#[test]
fn a_write_overrides_a_promotion_that_has_led_back_to_the_written_version() {
    let mut world = World::derived(json!({}));
    world.act(Action::Promote);
    world.start(json!({"From": "v2", "To": "v1"}));

    // While the canary runs, the same write only records the earlier promotion.
    let mut running = world.clone();
    running.run(Command::Level(RETURNING_CANARIES));
    running.write("service-resolver", resolver("v2"));
    assert_eq!(running.splits(), "v2=80 v1=20");

    world.act(Action::Promote);
    assert_eq!(world.splits(), "v1=100");

    // Until the upgrade is complete, all servers must apply the write as the older ones do.
    let mut upgrading = world.clone();
    upgrading.write("service-resolver", resolver("v2"));
    assert_eq!(upgrading.splits(), "v1=100");

    world.run(Command::Level(RETURNING_CANARIES));
    world.write("service-resolver", resolver("v1"));
    assert_eq!(world.splits(), "v1=100");
    world.write("service-resolver", resolver("v2"));
    assert_eq!(world.splits(), "");
}

#[test]
fn the_routes_of_a_canary_end_with_its_entry() {
    let mut marked = World::derived(json!({"Meta": {"weft-apply": "git"}}));
    marked.act(Action::Promote);
    for mut world in [marked, World::derived(json!({"Header": [{"Name": "x", "Present": true}]}))] {
        world.run(deletion());
        let view = StateView::untracked(&world.state);
        assert_eq!(
            [Kind::ServiceRouter, Kind::ServiceSplitter].map(|kind| view.entry_in_effect(kind, "api")),
            [None, None]
        );
    }
}

#[test]
fn a_canary_that_writes_its_splitter_goes_on_after_an_upgrade() {
    let mut world = started(json!({}));
    world.run(Command::Level(DERIVED_CANARIES));
    world.pass();
    assert_eq!(world.splits(), "v1=50 v2=50");
    world.act(Action::Promote);
    world.start(json!({"From": "v2", "To": "v3"}));
    assert_eq!(world.splits(), "v2=80 v3=20");
    world.act(Action::Promote);
    world.run(deletion());
    assert_eq!(world.splits(), "v3=100");
}

#[test]
fn the_callers_of_another_namespace_cannot_roll_a_canary_back() {
    let mut world = World::derived(json!({}));
    (world.observed.gap, world.observed.is_gap_foreign) = (Some("a gap".to_owned()), true);
    world.now = world.now.plus(Duration::from_secs(60));
    begins(&world.pass(), "paused");
}

#[test]
fn a_paused_canary_notices_calls_that_have_begun_to_hang() {
    let mut world = World::derived(json!({"MaxLatency": "200ms"}));
    world.act(Action::Pause);
    world.now = world.now.plus(Duration::from_secs(3600));
    let good = calls(90_000, 0, 3.0);
    let hanging = Sample { attempts: 200, ..Sample::default() };
    let all = Samples { old: good, new: good };
    world.observed.windows = Windows { all, enforced: all, recent: Samples { old: calls(800, 0, 3.0), new: hanging } };
    begins(&world.round(), "rolled back: in the last seconds, v2 has not answered");
}
