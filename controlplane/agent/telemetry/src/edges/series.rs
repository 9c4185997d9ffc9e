//! Counts over time, and the seconds for which there are reports. Times are seconds since the Unix epoch.

use std::collections::BTreeMap;
use std::ops::Range;

use prost::encoding::{decode_varint, encode_varint};
use serde::{Deserialize, Serialize};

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

/// The steps that had traffic, oldest first: the beginning of each as a varint, one byte with the length of its packed
/// counts, and these counts.
#[derive(Debug, Default)]
pub(super) struct Series(Vec<u8>);

impl Series {
    /// Divides the counts of an interval among its steps. Otherwise a step would have the traffic of one, two or three
    /// reports, depending on when they arrive.
    pub(super) fn add(&mut self, resolution: Resolution, seconds: Range<i64>, mut counts: Counts) {
        let end = seconds.end;

        // Steps are in the future after the clock was set back.
        let expired = self.offset(resolution.oldest(end - 1));
        self.0.truncate(self.offset(end + resolution.step));
        self.0.drain(..expired);

        // Only the last steps are encoded again.
        let first = floor(seconds.start, resolution.step);
        let mut changed: BTreeMap<_, _> = self.since(first).collect();
        for (start, part) in steps(seconds, resolution.step) {
            *changed.entry(start).or_default() += &counts.take(part.end.abs_diff(part.start), end.abs_diff(part.start));
        }

        // Each step is encoded as its start, one byte of length, and its counts.
        let mut tail = Vec::with_capacity(64 * changed.len());
        for (start, counts) in changed.into_iter().filter(|(_, counts)| !counts.is_empty()) {
            encode_varint(start.cast_unsigned(), &mut tail);
            let length_at = tail.len();
            tail.push(0);
            counts.pack(&mut tail);
            tail[length_at] = u8::try_from(tail.len() - length_at - 1).expect("22 varints have at most 220 bytes");
        }

        self.0.truncate(self.offset(first));
        self.0.reserve_exact(tail.len());
        self.0.append(&mut tail);
    }

    /// Each step with its offset, its beginning and its packed counts.
    fn packed(&self) -> impl Iterator<Item = (usize, i64, &[u8])> {
        let mut rest = self.0.as_slice();
        std::iter::from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            let offset = self.0.len() - rest.len();
            let start = decode_varint(&mut rest).ok()?.cast_signed();
            let length = usize::from(*rest.split_off_first()?);
            Some((offset, start, rest.split_off(..length)?))
        })
    }

    /// The offset of the first step that begins at `start` or later.
    fn offset(&self, start: i64) -> usize {
        self.packed().find(|(_, stored, _)| *stored >= start).map_or(self.0.len(), |(offset, ..)| offset)
    }

    /// The allocated memory.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.0.capacity()
    }

    /// The steps that begin at `start` or later.
    pub(super) fn since(&self, start: i64) -> impl Iterator<Item = (i64, Counts)> {
        self.packed()
            .filter(move |(_, time, _)| *time >= start)
            .map(|(_, time, packed)| (time, Counts::unpacked(packed)))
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
        Self(self.0.range(floor(start, 60)..).map(|(minute, bits)| (*minute, *bits)).collect())
    }

    /// How many of these seconds are in the set.
    pub(super) fn within(&self, seconds: Range<i64>) -> u64 {
        let covered = |(minute, bits): (i64, u64)| self.0.get(&minute).map_or(0, |stored| (stored & bits).count_ones());
        minutes(seconds).map(covered).map(u64::from).sum()
    }
}

fn minutes(seconds: Range<i64>) -> impl Iterator<Item = (i64, u64)> {
    steps(seconds, 60).map(|(minute, part)| (minute, (1 << (part.end - minute)) - (1 << (part.start - minute))))
}
