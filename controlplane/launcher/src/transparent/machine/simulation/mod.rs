//! Runs a machine in a drawn world, with the real planner of rules. `WEFT_SEED` repeats one run.

mod kernel;
mod world;

use std::collections::BTreeSet;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use world::{CONTAINERS, Incident, SERVICES, World};

const RUNS: u64 = 120;
const INCIDENTS: usize = 60;

/// Runs a test with consecutive seeds, and prints the one that fails.
fn with_seeds(mut test: impl FnMut(SmallRng)) {
    struct Named(u64);
    impl Drop for Named {
        fn drop(&mut self) {
            if std::thread::panicking() {
                println!("WEFT_SEED={}", self.0);
            }
        }
    }

    let chosen = std::env::var("WEFT_SEED").ok().and_then(|seed| seed.parse().ok());
    let first = chosen.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    for seed in first..first + if chosen.is_some() { 1 } else { RUNS } {
        let named = Named(seed);
        test(SmallRng::seed_from_u64(named.0));
    }
}

fn draw_incident(rng: &mut SmallRng) -> Incident {
    let service = SERVICES.choose(rng).unwrap().name;
    let container = *CONTAINERS.choose(rng).unwrap();
    match rng.random_range(0..40) {
        0..=4 => Incident::StartContainer(container),
        5 | 6 => Incident::StopContainer(container),
        7 => Incident::RemoveContainer(container),
        8 => Incident::RenameContainer(container),
        9 | 10 => Incident::Register(service),
        11 => Incident::Deregister(service),
        12 | 13 => Incident::NameOwner(service, rng.random_bool(0.8)),
        14 => Incident::NameProject(rng.random_bool(0.8)),
        15 => Incident::ReplaceNamespace,
        16 | 17 => Incident::FlushRules,
        18 => Incident::ReloadFirewall,
        19 => Incident::CrashProxy,
        20 => Incident::CrashUnit,
        21 => Incident::Reboot,
        22 | 23 => Incident::AgentRuns(rng.random_bool(0.7)),
        24 | 25 => Incident::EngineRuns(rng.random_bool(0.7)),
        26 | 27 => Incident::Failures(*[0.0, 0.05, 0.3].choose(rng).unwrap()),
        _ => Incident::Wait(*[1, 1, 1, 3, 12].choose(rng).unwrap()),
    }
}

/// The world checks after each effect that it has opened no protected workload, and after each round that an open one is
/// reported.
#[test]
fn no_protected_workload_is_open_without_a_reported_fault() {
    let mut failed = BTreeSet::new();
    let mut runs = 0;
    with_seeds(|mut rng| {
        let mut world = World::new(SmallRng::from_rng(&mut rng));
        world.add_all();
        if rng.random_bool(0.7) {
            world.settle();
        }

        for _ in 0..INCIDENTS {
            world.suffer(draw_incident(&mut rng));
            if rng.random_bool(0.7) {
                world.tick();
            }
        }

        world.add_all();
        world.settle();
        world.assert_all_protected();
        failed.append(&mut world.failed_effects);
        runs += 1;
    });

    assert!(runs < RUNS || failed.len() == world::FALLIBLE_EFFECTS, "only these effects have failed: {failed:?}");
}

#[test]
fn a_gate_that_cannot_be_written_is_reported_until_it_can() {
    let mut world = World::new(SmallRng::seed_from_u64(0));
    world.add_all();
    world.settle();

    world.broken_effects = ["WriteGate", "WriteOwnedGate"].into();
    world.suffer(Incident::Reboot);
    world.tick();
    assert!(world.reported_gaps().contains(&"cannot hold new containers: drawn".to_owned()));

    world.broken_effects.clear();
    world.add_all();
    world.settle();
    world.assert_all_protected();
}

#[test]
fn a_failed_move_leaves_nothing_behind() {
    with_seeds(|mut rng| {
        let mut world = World::new(SmallRng::from_rng(&mut rng));
        for name in CONTAINERS {
            world.suffer(Incident::StartContainer(name));
        }
        let (present, moved): (Vec<_>, Vec<_>) = SERVICES.iter().map(|it| it.name).partition(|_| rng.random());
        let has_project = rng.random();
        world.submit(&present, has_project);
        world.settle();
        let before = world.traces();

        world.submit(&[present.clone(), moved.clone()].concat(), true);
        world.spares_unsaved_state = true;
        world.suffer(Incident::Failures(0.2));
        for _ in 0..rng.random_range(1..12) {
            world.suffer(*[Incident::CrashUnit, Incident::CrashProxy, Incident::Wait(1)].choose(&mut rng).unwrap());
            world.tick();
        }

        // As `enable` does, the undo withholds the new sidecars before it submits the previous state.
        world.withhold(&moved);
        for _ in 0..rng.random_range(0..3) {
            world.tick();
        }
        world.submit(&present, has_project);
        for _ in 0..rng.random_range(0..6) {
            world.suffer(Incident::Wait(1));
            world.tick();
        }

        world.settle();
        assert_eq!(Vec::from_iter(world.traces().symmetric_difference(&before).take(5)), [""; 0]);
    });
}
