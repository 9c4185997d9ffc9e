use anyhow::Result;

use crate::mutants::MUTANTS;
use crate::nemesis::FAULTS;
use crate::scenario::{FAULT_COLUMNS, MATRIX, SCENARIOS, Tier, WORKLOAD_ROWS};

pub(super) fn execute() -> Result<u8> {
    println!("scenarios (* runs with every change)");
    for (name, every, build) in SCENARIOS {
        let scenario = build();
        let mark = if *every { '*' } else { ' ' };
        println!("  {name:<18}{mark} {:>3} s  {}", scenario.seconds, scenario.what);
        println!("  {:<18}         {} / {}", "", scenario.workloads.join(", "), scenario.faults.join(", "));
    }
    println!("\nfaults");
    for row in FAULTS {
        println!("  {:<4} {}", row.number, row.name);
    }
    println!("\nmutants, each with the scenario and the checker that must catch it (* tested every night)");
    for mutant in MUTANTS {
        let mark = if mutant.nightly { '*' } else { ' ' };
        println!(
            "  {:<4}{mark} {:<25} {:<10} {:<4} {}",
            mutant.number, mutant.name, mutant.scenario, mutant.checker, mutant.bug
        );
    }
    println!("\nworkloads under faults (x tested with every change, o every night, . only in the soak test)");
    println!("  {:<9} {}", "", FAULT_COLUMNS.map(|(name, _)| name.split(' ').next().unwrap_or(name)).join("  "));
    for (workload, row) in WORKLOAD_ROWS.iter().zip(MATRIX) {
        let shown = row.iter().zip(FAULT_COLUMNS).map(|(tier, (name, _))| {
            let letter = match tier {
                Tier::Change => "x",
                Tier::Night => "o",
                Tier::Soak => ".",
            };
            format!("{letter:<width$}", width = name.split(' ').next().unwrap_or(name).len())
        });
        println!("  {workload:<9} {}", shown.collect::<Vec<_>>().join("  "));
    }
    Ok(0)
}
