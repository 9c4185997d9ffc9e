//! Simulates the loss of a majority and its recovery: draws the logs, the survivors, what the operator types on each of
//! them, and when each one starts.
//!
//! I26: the servers of one incarnation never differ, and all servers end in one incarnation or are refused with a next
//! step that works. The advised survivor has every acknowledged write of the others.

mod machine;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;
use tokio::time::sleep;
use weft_membership::formation::Rejoin;
use weft_model::{Command, KvOp};

use crate::disk::Crash;
use crate::report::{Report, Violation};
use world::{World, Write};

/// How long an operator waits for a leader before starting over with the manual.
const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) async fn simulate(seed: u64) -> Report {
    let mut world = World::new(seed);
    let violation = run(&mut world).await.err().map(|error| Violation::new("I26", format!("{error:#}")));
    Report {
        seed,
        violations: violation.into_iter().collect(),
        answered: world.writes.len() as u64,
        faults: world.events,
        ..Report::default()
    }
}

async fn run(world: &mut World) -> Result<()> {
    for number in world.machines() {
        world.start(number, Rejoin::No).await?;
    }
    world.wait_until("the cluster has formed", World::is_united).await?;
    diverge_logs(world).await?;

    let held = BTreeMap::from_iter(world.machines().into_iter().map(|number| (number, world.held_by(number))));
    let machines = shuffled(world, &world.machines());
    for number in &machines {
        world.stop(*number, Crash::Kill);
    }
    world.isolate(&[]);

    let count = world.rng.random_range(1..=machines.len());
    let (survivors, latecomers) = machines.split_at(count);
    match world.rng.random_range(0..4) {
        0 => recover_with_one_list(world, survivors).await?,
        1 => return recover_carelessly(world, &machines).await,
        _ => {
            recover_as_advised(world, survivors).await?;
            for number in survivors {
                check_kept(world, &held[number])?;
            }
        }
    }

    world.write().await;
    for number in latecomers {
        return_late(world, *number, &held[number]).await?;
    }
    ensure!(world.recoveries().len() == 1, "the cluster was recovered {} times", world.recoveries().len());
    rejoin_all(world).await
}

/// Cuts off minorities while clients write. A leader among them gets a long log of entries that are never committed.
async fn diverge_logs(world: &mut World) -> Result<()> {
    world.write().await;
    for _ in 0..world.rng.random_range(0..=2) {
        let mut minority = shuffled(world, &world.machines());
        minority.truncate(world.rng.random_range(1..=minority.len() / 2));
        world.isolate(&minority);

        for leader in world.leaders().into_iter().filter(|leader| minority.contains(leader)) {
            for _ in 0..world.rng.random_range(0..15) {
                let store = Arc::clone(&world.running[&leader].store);
                tokio::spawn(async move { drop(store.propose(Command::Kv(KvOp::set("cut-off", ""))).await) });
            }
        }

        let has_leader = |world: &World| world.leaders().iter().any(|leader| !minority.contains(leader));
        world.wait_until("the majority has a leader", has_leader).await?;
        for _ in 0..world.rng.random_range(0..4) {
            world.write().await;
        }
    }

    // The followers sync what they have received.
    sleep(Duration::from_millis(50)).await;
    Ok(())
}

/// Follows the manual: compares the logs, and recovers the most recent one.
async fn recover_as_advised(world: &mut World, survivors: &[u64]) -> Result<()> {
    let best = most_recent(world, survivors)?;

    // A majority that starts by itself would need no recovery.
    let mut peers = shuffled(world, survivors);
    peers.truncate(world.rng.random_range(0..=world.machines().len() / 2));
    world.recover(best, &peers)?;
    peers.push(best);
    start_in_any_order(world, &peers).await?;
    world.wait_until("the recovered cluster has a leader", World::is_united).await?;

    start_in_any_order(world, survivors).await?;
    world.wait_until("the other survivors follow or are refused", World::is_united).await
}

/// Stops these servers, and returns the one that the dry run advises.
fn most_recent(world: &mut World, machines: &[u64]) -> Result<u64> {
    let mut log_ends = BTreeMap::new();
    for number in machines {
        world.stop(*number, Crash::Kill);
        log_ends.insert(world.log_end(*number)?, *number);
    }
    log_ends.into_values().next_back().context("no server has survived")
}

/// Runs the same command on all survivors, two of which may not reach each other.
async fn recover_with_one_list(world: &mut World, survivors: &[u64]) -> Result<()> {
    for number in survivors {
        world.recover(*number, survivors)?;
    }
    if let [one, other, ..] = survivors
        && world.rng.random_bool(0.5)
    {
        world.cut_link(*one, *other);
    }

    start_in_any_order(world, survivors).await?;
    world.pause(8000).await?;
    world.isolate(&[]);
    world.wait_until("the survivors agree", World::is_united).await
}

/// Types anything anywhere, while machines lose their power and their network.
async fn recover_carelessly(world: &mut World, machines: &[u64]) -> Result<()> {
    for _ in 0..world.rng.random_range(2..10) {
        let some = some_of(world, machines);
        let number = shuffled(world, machines)[0];
        match world.rng.random_range(0..8) {
            0 => world.isolate(&some),
            1 => world.stop(number, Crash::PowerCut),
            2 | 3 => world.recover(number, &some)?,
            4 | 5 => world.recover(number, &[])?,
            _ => {}
        }
        world.start(number, Rejoin::No).await?;
        world.pause(4000).await?;
    }

    world.isolate(&[]);
    start_in_any_order(world, machines).await?;
    if !world.holds_within(PATIENCE, World::is_united).await? {
        ensure!(world.leaders().len() < 2, "two incarnations that reach each other both continue");
        start_over(world, machines).await?;
    }
    rejoin_all(world).await
}

/// Does what the waiting servers advise: recovers the most recent log alone.
async fn start_over(world: &mut World, machines: &[u64]) -> Result<()> {
    let best = most_recent(world, machines)?;
    world.recover(best, &[])?;
    world.start(best, Rejoin::No).await?;
    world.wait_until("the second attempt has a leader", World::is_united).await
}

/// Starts a server that has missed the recovery, perhaps after a recovery of its own. If it has writes that the cluster
/// lacks, it must say so.
async fn return_late(world: &mut World, number: u64, held: &[Write]) -> Result<()> {
    if world.rng.random_bool(0.6) {
        let peers = some_of(world, &world.machines());
        world.recover(number, &peers)?;
    }
    world.start(number, Rejoin::No).await?;
    world.wait_until("the late server follows or is refused", World::is_united).await?;

    let says_so = world.refused.get(&number).is_some_and(|why| why.contains("its log is more recent"));
    if !says_so {
        check_kept(world, held).with_context(|| format!("server {number} does not say that it has more"))?;
    }
    Ok(())
}

/// Takes the next step of each refusal, and checks that the cluster has kept all of its own writes.
async fn rejoin_all(world: &mut World) -> Result<()> {
    // A server with a more recent log is refused once, even with the flag.
    for _ in 0..2 {
        for (number, why) in &world.refused {
            ensure!(why.contains("--rejoin-as-new"), "server {number} is refused without a next step: {why}");
        }
        for number in world.machines() {
            world.start(number, Rejoin::AsNew).await?;
        }
        world.wait_until("all servers are in one cluster", World::is_united).await?;
    }
    ensure!(world.refused.is_empty(), "servers are still refused: {:?}", world.refused);

    let incarnation = world.running[&1].incarnation();
    check_kept(world, &Vec::from_iter(world.writes.iter().filter(|write| write.incarnation == incarnation).cloned()))
}

fn check_kept(world: &World, writes: &[Write]) -> Result<()> {
    for number in world.running.keys() {
        for write in writes {
            ensure!(world.shows(*number, write), "server {number} lacks the acknowledged write {}", write.key);
        }
    }
    Ok(())
}

async fn start_in_any_order(world: &mut World, machines: &[u64]) -> Result<()> {
    for number in shuffled(world, machines) {
        if !world.running.contains_key(&number) {
            world.start(number, Rejoin::No).await?;
            let millis_max = if world.rng.random_bool(0.2) { 7000 } else { 300 };
            world.pause(millis_max).await?;
        }
    }
    Ok(())
}

fn shuffled(world: &mut World, machines: &[u64]) -> Vec<u64> {
    let mut shuffled = machines.to_vec();
    shuffled.shuffle(&mut world.rng);
    shuffled
}

fn some_of(world: &mut World, machines: &[u64]) -> Vec<u64> {
    let mut chosen = Vec::new();
    for machine in machines {
        if world.rng.random_bool(0.5) {
            chosen.push(*machine);
        }
    }
    chosen
}
