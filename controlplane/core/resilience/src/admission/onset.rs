//! Detects that a queue is growing inside the application: all responses take about equally long, and that time keeps
//! rising. A mix of quick and long requests, or a sudden change to slower ones, does not look like that.

use std::time::Duration;

/// Responses are judged in groups of at least this number and this duration.
const GROUP_RESPONSES: usize = 4;
const GROUP_TIME: Duration = Duration::from_millis(100);

/// How often the response time must have risen, and by what factor.
const RISES_MIN: u32 = 2;
const RISE: f64 = 1.15;

/// Within this time, the unloaded response time can grow by the factor e.
const UNLOADED_MEMORY: Duration = Duration::from_secs(60);

/// The queue that the application may keep, beyond one unloaded response time.
const QUEUE_TIME: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Onset {
    group: Vec<Duration>,
    group_since: Duration,
    /// The response time of the application without a queue.
    pub(super) unloaded: Option<Duration>,
    /// The response time of the quicker requests in the last group, and at the last rise.
    pub(super) latest: Option<Duration>,
    level: Duration,
    rises: u32,
}

/// How an application with a growing queue performs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) response_time: Duration,
    /// The mean time between two responses.
    pub(super) interval: Duration,
}

impl Onset {
    /// Adds a response time. Returns the application's pace if it has a growing queue.
    pub(super) fn add(&mut self, took: Duration, now: Duration) -> Option<Pace> {
        if self.group.is_empty() {
            // The application may have been idle before this request.
            self.group_since = self.group_since.max(now.saturating_sub(took));
        }
        self.group.push(took);
        let elapsed = now.saturating_sub(self.group_since);
        if self.group.len() < GROUP_RESPONSES || elapsed < GROUP_TIME {
            return None;
        }

        // One request in a group may bypass the queue, as a health check often does.
        self.group.sort_unstable();
        let responses = self.group.len();
        let quick = self.group[1 + responses / 50];
        let median = self.group[responses / 2];
        self.group.clear();
        self.group_since = now;
        self.latest = Some(quick);

        let drift = 1.0 + elapsed.div_duration_f64(UNLOADED_MEMORY);
        self.unloaded = Some(self.unloaded.map_or(median, |unloaded| unloaded.mul_f64(drift).min(median)));

        if quick > self.level.mul_f64(RISE) {
            self.rises += u32::from(!self.level.is_zero());
            self.level = quick;
        } else if quick.mul_f64(RISE * RISE) < self.level || Some(quick) <= self.unloaded {
            self.rises = 0;
            self.level = quick;
        }

        let has_queue = self.rises >= RISES_MIN && quick > self.target() && median < quick * 2;
        has_queue.then(|| Pace { response_time: median, interval: elapsed.div_f64(responses as f64) })
    }

    /// The response time at which the application is fully used, and has only a short queue.
    pub(super) fn target(&self) -> Duration {
        self.unloaded.unwrap_or_default() * 2 + QUEUE_TIME
    }

    /// Starts again, and keeps only the unloaded response time.
    pub(super) fn reset(&mut self) {
        *self = Self { unloaded: self.unloaded, ..Self::default() };
    }
}
