//! Actions of all features in a random order, under calls. The laws: a call that the rules allow does not fail, a call that
//! they deny never passes, a team's action changes nothing of the other team, and a repeated apply changes nothing.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use weft_testkit::{ProxyKind, SECOND, seeded, until, until_ok};

use super::judge::REFUSED;
use super::{BACKENDS, Folder, Mesh, NAMESPACES, Rules, SUBSETS};

#[derive(Clone, Copy, Debug)]
enum Action {
    Apply,
    Rollback,
    Trial,
    Grant,
    Canary,
    Save,
    Restore,
    Rotate,
    Machine,
}

use Action::{Apply, Canary, Grant, Machine, Restore, Rollback, Rotate, Save, Trial};

const ALL: [Action; 14] =
    [Apply, Apply, Apply, Rollback, Trial, Grant, Canary, Canary, Canary, Save, Restore, Rotate, Machine, Machine];

/// The state of a run, beside the rules.
#[derive(Default)]
struct Past {
    /// The last apply of each team.
    applied: [Option<Applied>; 2],
    saved: Option<[Rules; 2]>,
    canaries: usize,
}

struct Applied {
    revision: String,
    former: Rules,
    /// The index of the canary's entry, if a new `DefaultSubset` has changed that entry too.
    canary_index: Option<u64>,
}

#[tokio::test(flavor = "multi_thread")]
async fn the_laws_hold_for_the_first_seeds() {
    tokio::join!(run(SmallRng::seed_from_u64(1), 0), run(SmallRng::seed_from_u64(2), 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`make nightly` and `make soak` run it with many seeds"]
async fn the_laws_hold_for_any_seed() {
    run(seeded(), 10).await;
}

/// Runs all actions and some more, in a random order.
async fn run(mut random: SmallRng, more: usize) {
    let mut mesh = Mesh::start().await;
    let mut past = Past::default();
    let mut actions = Vec::from_iter((0..more).map(|_| *ALL.choose(&mut random).unwrap()).chain(ALL));
    actions.shuffle(&mut random);
    mesh.save(&mut past).await;
    for action in actions {
        let team = random.random_range(0..2);
        let [one, two] = random.random::<[bool; 2]>();
        println!("{action:?} by {} with {one}, {two}, after {:?}", NAMESPACES[team], mesh.rules[team]);
        let others = mesh.entries(1 - team).await;
        let drawn = Folder { admits_other: one, default_subset: two.into(), has_router: random.random() };
        match action {
            Apply => mesh.merge(team, drawn, &mut past).await,
            Rollback => mesh.roll_back(team, &mut past).await,
            Trial => mesh.try_out(team).await,
            Grant => mesh.toggle_grant(team).await,
            Canary => mesh.move_canary(team, one, &mut past).await,
            Save => mesh.save(&mut past).await,
            Restore => mesh.restore(&mut past).await,
            Rotate if one => mesh.distrust().await,
            Rotate => mesh.rotate().await,
            Machine if mesh.callers.len() > 2 => mesh.revoke().await,
            Machine => mesh.join(team, if one { ProxyKind::Own } else { ProxyKind::Envoy }).await,
        }
        if !matches!(action, Restore) {
            assert_eq!(mesh.entries(1 - team).await, others);
        }
        let again = mesh.apply(team, mesh.rules[team].folder, "").await.unwrap();
        assert!(again.contains("No changes"), "{again}");
        mesh.check_calls().await;
    }
}

impl Rules {
    /// The rules after a write of this folder; `None` if a running canary refuses it.
    fn with(self, folder: Folder) -> Option<Self> {
        let is_moved = folder.default_subset != self.folder.default_subset;
        let serving = if is_moved { folder.default_subset } else { self.serving };
        (self.canary.is_none() || serving == self.serving).then_some(Self { folder, serving, ..self })
    }
}

impl Mesh {
    async fn merge(&mut self, team: usize, folder: Folder, past: &mut Past) {
        let former = self.rules[team];
        let former_index = self.canary_index(team).await;
        let Some(rules) = self.rules[team].with(folder) else {
            let refusal = self.apply(team, folder, "").await.unwrap_err();
            return assert!(refusal.contains("weft canary promote"), "{refusal}");
        };
        self.permit(team, rules);
        self.apply(team, folder, "--wait --timeout 60s").await.unwrap();
        self.expect(team, rules);
        if folder != former.folder {
            let history = self.as_team(team, "history api --limit 1").await.unwrap();
            let revision = history.lines().nth(1).unwrap().split(' ').next().unwrap().to_owned();
            let is_moved = folder.default_subset != former.folder.default_subset;
            let canary_index = self.canary_index(team).await.filter(|index| is_moved && Some(*index) != former_index);
            past.applied[team] = Some(Applied { revision, former, canary_index });
        }
    }

    async fn roll_back(&mut self, team: usize, past: &mut Past) {
        let Some(Applied { revision, former, canary_index }) = past.applied[team].take() else { return };
        let line = format!("rollback {revision} --wait --timeout 60s");
        let expected = match canary_index {
            None => self.rules[team].with(former.folder).ok_or("weft canary promote"),
            Some(_) if canary_index != self.canary_index(team).await => Err("was changed again"),
            // A promotion that the revision has ended is in effect again.
            Some(_) => Ok(Rules { has_grant: self.rules[team].has_grant, ..former }),
        };
        match expected {
            Ok(rules) => drop(self.change(team, rules, &line).await),
            Err(reason) => {
                let refusal = self.as_team(team, &line).await.unwrap_err();
                assert!(refusal.contains(reason), "{refusal}");
            }
        }
    }

    async fn try_out(&self, team: usize) {
        let folder = Folder { admits_other: !self.rules[team].folder.admits_other, ..self.rules[team].folder };
        let tried = self.apply(team, folder, "--trial 1s --min-requests 0 --primary-only --dry-run").await;
        let printed = tried.unwrap_or_else(|printed| printed);
        let is_hidden = self.rules[team].has_grant && printed.contains("hides calls");

        // No trial starts for a service that runs only in the second datacenter, but its remembered callers count.
        let edge = format!("{}/web -> {}/api in dc2", NAMESPACES[1 - team], NAMESPACES[team]);
        let names_caller = printed.contains(&edge) && printed.contains("may lock out a remembered caller");
        let protects_caller = !folder.admits_other && names_caller;
        assert!(is_hidden || protects_caller || printed.to_lowercase().contains("trial"), "{printed}");
    }

    async fn toggle_grant(&mut self, team: usize) {
        let rules = self.rules[team];
        let pair = format!("{}/web api --wait --timeout 60s", NAMESPACES[1 - team]);
        let verb = if rules.has_grant { "grant revoke" } else { "intention create --for 1h --reason test" };
        self.change(team, Rules { has_grant: !rules.has_grant, ..rules }, &format!("{verb} {pair}")).await;
    }

    /// Starts a canary, or ends the running one.
    async fn move_canary(&mut self, team: usize, promotes: bool, past: &mut Past) {
        if self.rules[team].canary.is_some() {
            return self.end_canary(team, promotes).await;
        }
        past.canaries += 1;
        self.start_canary(team, past.canaries).await;
    }

    pub(super) async fn start_canary(&mut self, team: usize, number: usize) {
        let rules = self.rules[team];
        let from = SUBSETS[rules.serving];
        let to = SUBSETS[1 - rules.serving];
        let bounds = "--steps 50,100 --interval 1h --max-latency 30s --max-error-rate 50";
        let line = format!("canary start api --from {from} --to {to} --release {number} {bounds}");
        self.change(team, Rules { canary: Some(true), ..rules }, &line).await;
        until("the canary runs", 5 * SECOND, async || self.phase(team).await.is_some_and(|it| it == "running")).await;
    }

    pub(super) async fn end_canary(&mut self, team: usize, promotes: bool) {
        let rules =
            Rules { canary: None, serving: self.rules[team].serving ^ usize::from(promotes), ..self.rules[team] };
        self.permit(team, rules);
        self.as_team(team, if promotes { "canary promote api" } else { "canary abort api" }).await.unwrap();
        self.wait_for_proxies().await;
        self.expect(team, rules);
    }

    /// Returns when the proxies of both datacenters have all that the first one has stored.
    pub(super) async fn wait_for_proxies(&self) {
        let marker = self.path("marker.json");
        let entry = serde_json::json!({"Kind": "mesh", "Meta": {"marker": rand::random::<u32>().to_string()}});
        std::fs::write(&marker, entry.to_string()).unwrap();
        self.dc.weft(&format!("config write --wait --timeout 60s {}", marker.display())).await.unwrap();
        for datacenter in super::DATACENTERS {
            let line = format!("proxies --wait 0 --datacenter {datacenter}");
            until_ok("the proxies are in step", 5 * SECOND, async || self.dc.weft(&line).await).await;
        }
    }

    async fn save(&self, past: &mut Past) {
        self.dc.weft(&format!("snapshot save {}", self.path("snapshot").display())).await.unwrap();
        past.saved = Some(self.rules);
    }

    async fn restore(&mut self, past: &mut Past) {
        let mut saved = past.saved.unwrap();
        for (team, rules) in saved.iter_mut().enumerate() {
            // A version that gets no calls now gets none after the restore.
            let is_live = self.rules[team].results(team, team).contains(BACKENDS[team][1 - rules.serving]);
            rules.canary = rules.canary.map(|has_calls| has_calls && is_live);
            self.permit(team, *rules);
        }
        self.dc.weft(&format!("snapshot restore {}", self.path("snapshot").display())).await.unwrap();
        self.wait_for_proxies().await;
        for (team, rules) in saved.into_iter().enumerate() {
            self.expect(team, rules);
            assert_eq!(self.phase(team).await.is_some_and(|phase| phase == "paused"), rules.canary.is_some());
        }
        past.applied = Default::default();
    }

    async fn rotate(&self) {
        // The exit code 2 says that the root is still staged.
        drop(self.dc.weft("connect ca rotate").await);
        until_ok("the root is active", 20 * SECOND, async || self.dc.weft("connect ca rotation").await).await;
    }

    /// The only action that may fail an allowed call: it closes all older connections, also during a request.
    pub(super) async fn distrust(&mut self) {
        self.callers.iter().flat_map(|caller| &caller.judges).for_each(|judge| judge.permit(&[REFUSED].into()));
        self.dc.weft("connect ca rotate --distrust-old").await.unwrap();
        (0..2).for_each(|team| self.expect(team, self.rules[team]));
    }

    /// Removes the machine that has joined last.
    async fn revoke(&mut self) {
        let caller = self.callers.pop().unwrap();
        caller.judges.iter().for_each(|judge| judge.permit(&[REFUSED].into()));
        self.dc.weft(&format!("machine remove web-{} --wait --timeout 60s", self.machines)).await.unwrap();
        for judge in &caller.judges {
            judge.expect([REFUSED].into());
            judge.check().await;
        }
    }
}
