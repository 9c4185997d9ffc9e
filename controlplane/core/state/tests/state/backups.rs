//! The records of backups.

use weft_model::backup::{BackupOp, JOBS_MAX};
use weft_model::feature::BACKUPS;
use weft_model::{Command, GoDuration};

use crate::datacenters::restore;
use crate::support::sessions::World;
use crate::support::with_ca;

fn report(job: &str, error: Option<&str>, max_age: Option<GoDuration>) -> Command {
    Command::Backup(Box::new(BackupOp::Report { job: job.to_owned(), error: error.map(str::to_owned), max_age }))
}

#[test]
fn a_scheduled_job_keeps_its_record_through_failures_other_jobs_and_a_restore() {
    let hour = GoDuration::from_secs(3600);
    let mut world = World { state: with_ca() };
    world.run(Command::Level(BACKUPS)).unwrap();
    world.run(report("hourly", None, Some(hour))).unwrap();
    let snapshot = world.state.clone();
    let saved_at = snapshot.backups().next().unwrap().1.last_attempt;

    world.run(report("hourly", Some("no space"), Some(hour))).unwrap();
    world.run(report("manual", Some("no route"), None)).unwrap();
    for number in 0..10 * JOBS_MAX {
        world.run(report(&format!("once-{number}"), None, None)).unwrap();
    }
    restore(&mut world, &snapshot);

    assert_eq!(world.state.backups().count(), JOBS_MAX);
    assert!(world.state.backups().any(|(name, _)| name == "manual"));
    let (name, job) = world.state.backups().next().unwrap();
    assert_eq!((name.as_str(), job.last_success, job.error.as_deref()), ("hourly", Some(saved_at), Some("no space")));
    assert!(!job.is_overdue(saved_at.plus(hour.0)) && job.is_overdue(saved_at.plus(2 * hour.0)));
}
