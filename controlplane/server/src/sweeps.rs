//! The one timer by which an agent drops the cached values, files and metric series that nothing uses any longer.

use std::sync::Arc;
use std::time::Duration;

use weft_base::clock_jumps::ClockJumps;

/// The first sweep finds the files that the last process has left.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_secs(300);

/// Drops what one component no longer needs. It may block.
pub(crate) type Sweep = Arc<dyn Fn() + Send + Sync>;

pub(crate) fn of<T: Clone + Send + Sync + 'static>(component: &T, sweep: fn(&T)) -> Sweep {
    let component = component.clone();
    Arc::new(move || sweep(&component))
}

/// Runs the sweeps in their order, periodically and when the system clock jumps. Runs forever.
pub(crate) async fn run(sweeps: Vec<Sweep>) {
    let mut clock = ClockJumps::subscribe();
    clock.sleep(FIRST_PAUSE).await;
    loop {
        let sweeps = sweeps.clone();
        // This fails only while the agent shuts down.
        drop(weft_tasks::spawn_blocking(move || sweeps.iter().for_each(|sweep| sweep())).await);
        clock.sleep(PAUSE).await;
    }
}
