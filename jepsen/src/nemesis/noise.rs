//! Fault F5: all network links have delay, jitter, loss, duplicates, reordering or low bandwidth.

use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use rand::RngExt;
use serde_json::json;

use super::fault_run::{Fault, FaultRun};
use crate::net::{Feature, Policy, since};

/// One or several effects on all network links: delay, jitter, loss, duplicates, reordering or low bandwidth.
#[derive(Clone, Copy, Debug)]
pub(super) struct Noise;

fn draw(run: &mut FaultRun, packets: bool) -> (String, Policy) {
    let ms = |run: &mut FaultRun, range: std::ops::Range<u64>| Duration::from_millis(run.rng.random_range(range));
    let kinds = if packets { 6 } else { 3 };
    let kind = run.rng.random_range(0..kinds);
    match kind {
        0 => {
            let delay = ms(run, 5..60);
            (format!("delay of {} ms", delay.as_millis()), Policy { delay, ..Policy::default() })
        }
        1 => {
            let jitter = ms(run, 20..150);
            (format!("jitter up to {} ms", jitter.as_millis()), Policy { jitter, ..Policy::default() })
        }
        2 => {
            let rate = run.rng.random_range(60_000..400_000);
            (format!("{rate} bytes a second"), Policy { rate: Some(rate), ..Policy::default() })
        }
        3 => {
            let loss = f64::from(run.rng.random_range(3..25)) / 100.0;
            (format!("loss of {loss}"), Policy { loss, ..Policy::default() })
        }
        4 => {
            let duplicate = 0.2;
            let reorder = 0.3;
            ("duplicates and reordering".to_owned(), Policy { duplicate, reorder, ..Policy::default() })
        }
        _ => {
            let delay = ms(run, 5..20);
            let jitter = ms(run, 5..40);
            let mixed = Policy { delay, jitter, loss: 0.05, duplicate: 0.05, reorder: 0.1, ..Policy::default() };
            ("delay, jitter, loss, duplicates and reordering".to_owned(), mixed)
        }
    }
}

impl Fault for Noise {
    fn inject<'a>(&'a self, run: &'a mut FaultRun) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let context = run.context.clone();
            if !run.claim("network") {
                return Ok(());
            }
            let network = &context.cluster.setup.network;
            let names = context.cluster.members();
            let mut links = context.links(&names, &names)?;
            if run.chance(0.5) && network.can(Feature::ClientLinks) {
                for name in &names {
                    let number = context.number(name)?;
                    links.extend([(0, number), (number, 0)]);
                }
            }
            let (what, policy) = draw(run, network.can(Feature::Packets));
            let before = network.counters();
            run.begin(what, &names);
            links.iter().for_each(|link| network.set(*link, policy.clone()));
            run.hold().await;
            links.iter().for_each(|link| network.set(*link, Policy::default()));
            let seen = since(&before, &network.counters(), &links);
            run.record_effect_if(seen.affected() > 0, json!(seen));
            Ok(())
        })
    }
}
