//! Counts over time, and the seconds for which there are reports. Times are seconds since the Unix epoch.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use weft_ordered::CollectOrdered as _;

use super::counts::Counts;

/// The length of the steps of a [`Series`], and the longest window that it can answer, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resolution {
    pub(super) step: i64,
    pub(super) kept: i64,
}

pub(super) const FINE: Resolution = Resolution { step: 10, kept: 600 };
pub(super) const COARSE: Resolution = Resolution { step: 60, kept: 3600 };

impl Resolution {
    /// The beginning of the oldest step that is kept.
    pub(super) fn oldest(self, now: i64) -> i64 {
        floor(now - self.kept, self.step)
    }
}

/// The beginning of the step that contains `time`.
pub(super) fn floor(time: i64, step: i64) -> i64 {
    time - time.rem_euclid(step)
}

/// The steps that overlap with `seconds`: the beginning of each, and its part of `seconds`.
fn steps(seconds: Range<i64>, step: i64) -> impl Iterator<Item = (i64, Range<i64>)> {
    let starts = std::iter::successors(Some(floor(seconds.start, step)), move |start| Some(start + step));
    let Range { start: first, end } = seconds;
    starts.take_while(move |start| *start < end).map(move |start| (start, start.max(first)..end.min(start + step)))
}

/// The packed counts of the steps that had traffic, by their beginning, oldest first.
#[derive(Debug, Default)]
pub(super) struct Series(VecDeque<(i64, Box<[u8]>)>);

impl Series {
    /// Divides the counts of an interval among its steps. Otherwise a step would have the traffic of one, two or three
    /// reports, depending on when they arrive.
    pub(super) fn add(&mut self, resolution: Resolution, seconds: Range<i64>, mut counts: Counts) {
        let end = seconds.end;
        self.expire(resolution, end - 1);
        for (start, part) in steps(seconds, resolution.step) {
            let mut share = counts.take(part.end.abs_diff(part.start), end.abs_diff(part.start));
            if share.is_empty() {
                continue;
            }
            match self.0.binary_search_by_key(&start, |(start, _)| *start) {
                Ok(position) => {
                    share += &Counts::unpacked(&self.0[position].1);
                    self.0[position].1 = share.packed();
                }
                Err(position) => self.0.insert(position, (start, share.packed())),
            }
        }
    }

    /// Removes the steps that are too old, and those in the future after the clock was set back.
    fn expire(&mut self, resolution: Resolution, now: i64) {
        let kept = resolution.oldest(now)..=now + resolution.step;
        if self.0.front().into_iter().chain(self.0.back()).any(|(start, _)| !kept.contains(start)) {
            self.0.retain(|(start, _)| kept.contains(start));
        }
    }

    /// The allocated memory, with each block rounded up to 16 bytes.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        let packed = self.0.iter().map(|(_, packed)| packed.len().next_multiple_of(16));
        self.0.capacity() * size_of::<(i64, Box<[u8]>)>() + packed.sum::<usize>()
    }

    /// The steps that begin at `start` or later.
    pub(super) fn since(&self, start: i64) -> impl Iterator<Item = (i64, Counts)> {
        self.0.iter().filter(move |(time, _)| *time >= start).map(|(time, packed)| (*time, Counts::unpacked(packed)))
    }
}

/// A set of seconds: by the beginning of a minute, one bit for each of its seconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Coverage(BTreeMap<i64, u64>);

impl Coverage {
    pub(super) fn add(&mut self, seconds: Range<i64>) {
        let oldest = COARSE.oldest(seconds.end - 1);
        self.0.retain(|minute, _| *minute >= oldest);
        for (minute, bits) in minutes(seconds) {
            *self.0.entry(minute).or_default() |= bits;
        }
    }

    pub(super) fn include(&mut self, other: &Self) {
        for (minute, bits) in &other.0 {
            *self.0.entry(*minute).or_default() |= bits;
        }
    }

    /// The set without the minutes that end before `start`.
    pub(super) fn since(&self, start: i64) -> Self {
        Self(self.0.range(floor(start, 60)..).map(|(minute, bits)| (*minute, *bits)).collect_ordered())
    }

    /// How many of these seconds are in the set.
    pub(super) fn within(&self, seconds: Range<i64>) -> u64 {
        let covered = |(minute, bits): (i64, u64)| self.0.get(&minute).map_or(0, |own| (own & bits).count_ones());
        minutes(seconds).map(covered).map(u64::from).sum()
    }
}

fn minutes(seconds: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
    steps(seconds, 60).map(|(minute, part)| (minute, (1 << (part.end - minute)) - (1 << (part.start - minute))))
}
