//! Notices jumps of the system clock, for the loops that wait for one of its times.
//!
//! Timers follow the monotonic clock, which stands still while a machine is suspended and ignores a clock that is set.
//! One thread of the process compares both clocks each second. Waiting tasks cost nothing until they differ.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;

const COMPARE_EVERY: Duration = Duration::from_secs(1);
/// The smallest difference between the clocks that counts as a jump. Smaller steps add up.
const JUMP_MIN: Duration = Duration::from_secs(2);

/// The sum of all forward jumps. A backward jump adds nothing, but notifies the receivers too.
static SKIPPED: LazyLock<watch::Sender<Duration>> = LazyLock::new(|| {
    let skipped = watch::Sender::default();
    let sender = skipped.clone();
    let first = Reading::now();
    if let Err(error) = std::thread::Builder::new().name("clock".to_owned()).spawn(move || compare(first, &sender)) {
        tracing::error!(%error, "cannot start the thread that notices jumps of the system clock");
    }
    skipped
});

/// The jumps of the system clock since this value was created. A loop creates it before it first reads the clock, so that
/// it misses none.
pub struct ClockJumps {
    skipped: watch::Receiver<Duration>,
    seen: Duration,
}

impl ClockJumps {
    #[must_use]
    pub fn subscribe() -> Self {
        let mut skipped = SKIPPED.subscribe();
        let seen = *skipped.borrow_and_update();
        Self { skipped, seen }
    }

    /// Waits for a jump, and returns the time that the clock has skipped; zero if it was set back. Cancel safe.
    pub async fn next(&mut self) -> Duration {
        if self.skipped.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let all = *self.skipped.borrow_and_update();
        all.saturating_sub(std::mem::replace(&mut self.seen, all))
    }

    /// Sleeps for `pause`, or until a jump. The caller then reads the clock again. Cancel safe.
    pub async fn sleep(&mut self, pause: Duration) {
        drop(tokio::time::timeout(pause, self.next()).await);
    }
}

/// Both clocks at one moment.
#[derive(Clone, Copy)]
struct Reading {
    monotonic: Instant,
    system: SystemTime,
}

#[derive(Debug, PartialEq, Eq)]
enum Jump {
    Forward(Duration),
    Back(Duration),
}

impl Reading {
    fn now() -> Self {
        loop {
            let reading = Self { monotonic: Instant::now(), system: SystemTime::now() };
            // A thread that was stopped between the two clocks would see a jump.
            if reading.monotonic.elapsed() < JUMP_MIN / 4 {
                return reading;
            }
        }
    }

    fn jump_since(self, earlier: Self) -> Option<Jump> {
        match self.system.duration_since(earlier.system + (self.monotonic - earlier.monotonic)) {
            Ok(ahead) => (ahead >= JUMP_MIN).then_some(Jump::Forward(ahead)),
            Err(behind) => (behind.duration() >= JUMP_MIN).then(|| Jump::Back(behind.duration())),
        }
    }
}

fn compare(mut last_jump: Reading, skipped: &watch::Sender<Duration>) {
    loop {
        std::thread::park_timeout(COMPARE_EVERY);
        let now = Reading::now();
        match now.jump_since(last_jump) {
            None => continue,
            Some(Jump::Forward(by)) => {
                tracing::warn!(seconds = by.as_secs(), "the system clock has jumped forward");
                skipped.send_modify(|all| *all = all.saturating_add(by));
            }
            Some(Jump::Back(by)) => {
                tracing::warn!(seconds = by.as_secs(), "the system clock has jumped back");
                skipped.send_modify(|_| ());
            }
        }
        last_jump = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_between_the_clocks_is_a_jump() {
        let start = Reading::now();
        let seconds = Duration::from_secs;
        let jump = |monotonic, system| {
            let now =
                Reading { monotonic: start.monotonic + seconds(monotonic), system: start.system + seconds(system) };
            now.jump_since(start)
        };
        assert_eq!([jump(0, 0), jump(3600, 3600), jump(10, 11), jump(11, 10)], [None, None, None, None]);
        assert_eq!(jump(1, 345_601), Some(Jump::Forward(seconds(345_600))));
        assert_eq!(jump(100, 10), Some(Jump::Back(seconds(90))));
    }
}
