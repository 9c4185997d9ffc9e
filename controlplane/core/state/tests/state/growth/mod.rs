//! The size of the state follows the live objects, not the history: N and 10 N short-lived objects of each kind leave
//! states of the same size. The test fails for a command or a kind of config entry that no lifecycle uses.

mod lifecycles;
mod run;

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use serde::de::DeserializeOwned;
use weft_model::Command;
use weft_model::acl::{AclOp, MachineOp};
use weft_model::backup::BackupOp;
use weft_model::config_entry::KINDS;
use weft_model::datacenter::FederationOp;
use weft_model::peering::PeeringOp;
use weft_model::remembered::EdgesOp;
use weft_model::revocation::RevocationOp;
use weft_state::{RETENTION, State};

use lifecycles::{LIFECYCLES, Names};
use run::Run;

const N: usize = 4;

/// Longer than the retention of every table.
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..ProptestConfig::with_cases(1) })]

    #[test]
    fn ten_times_as_many_deleted_objects_leave_a_state_of_the_same_size(short in order(N), long in order(10 * N)) {
        let start = Run::start();
        let short = churn(start.clone(), &short);
        let long = churn(start, &long);

        prop_assert!(long.refused.is_empty(), "refused: {:#?}", long.refused);
        prop_assert_eq!(unused(&short), Vec::<String>::new(), "add these to a lifecycle");
        for (short, long) in [(&short.primary, &long.primary), (&short.secondary, &long.secondary)] {
            prop_assert_eq!(sizes(short), sizes(long));
            // Higher indexes take more bytes.
            let bytes = short.encode().len();
            prop_assert!(long.encode().len() <= bytes + bytes / 100);
        }
    }
}

/// The numbers of `count` objects of each lifecycle, in random order. Each occurs twice: for its creation and its deletion.
fn order(count: usize) -> impl Strategy<Value = Vec<usize>> {
    let objects = 0..count * LIFECYCLES.len();
    Just(Vec::from_iter(objects.clone().chain(objects))).prop_shuffle()
}

fn churn(mut run: Run, order: &[usize]) -> Run {
    let mut exists = vec![false; order.len()];
    for (position, object) in order.iter().enumerate() {
        let (create, delete) = LIFECYCLES[object % LIFECYCLES.len()];
        let step = if std::mem::replace(&mut exists[*object], true) { delete } else { create };
        step(&mut run, &Names::of(*object));

        if position % 32 == 0 {
            run.wait(RETENTION);
        }
    }

    lifecycles::restore(&mut run);
    lifecycles::displace_history(&mut run);
    // A row that one period drops can leave an index for the next ones.
    for _ in 0..3 {
        run.wait(YEAR);
    }
    run
}

/// The number of values in each field of the state. `Debug` also shows the derived indexes, and omits no new field.
fn sizes(state: &State) -> BTreeMap<String, usize> {
    let text = format!("{state:#?}");
    let mut sizes = BTreeMap::<&str, usize>::new();
    let mut field = "";
    for line in text.lines().filter_map(|line| line.strip_prefix("    ")) {
        if line.starts_with(char::is_alphabetic) {
            field = line.split(':').next().unwrap();
        }
        *sizes.entry(field).or_default() += 1;
    }
    sizes.into_iter().map(|(field, size)| (field.to_owned(), size)).collect()
}

/// The commands, operations and kinds of config entries that a run has not used.
fn unused(run: &Run) -> Vec<String> {
    let mut all = [
        variants::<Command>(),
        variants::<AclOp>(),
        variants::<MachineOp>(),
        variants::<FederationOp>(),
        variants::<PeeringOp>(),
        variants::<RevocationOp>(),
        variants::<EdgesOp>(),
        variants::<BackupOp>(),
    ]
    .concat();
    all.extend(KINDS.iter().map(|row| run::variant(&row.kind)));
    all.retain(|name| !run.used.contains(name));
    all
}

/// The variants of an enum, which serde lists when it finds an unknown one.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>("\"?\"").err().unwrap().to_string();
    let names = error.split_once("expected").unwrap().1.split('`').skip(1).step_by(2);
    let variants = Vec::from_iter(names.map(|name| format!("{}::{name}", std::any::type_name::<T>())));
    assert!(variants.len() > 1, "{error}");
    variants
}
