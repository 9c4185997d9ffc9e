//! Two HTTP/2 sessions over a simulated link, with applications that stall, cancel and close. A step is a millisecond.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::session::{GROWTH_MAX, STREAM_WINDOW_FREE, Session};
use crate::buffer::READ_MAX;
use weft_testkit::seeded;

const REQUEST: &[u8] = b"POST / HTTP/1.1\r\nhost: a\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";

/// A part of the body of a stream. Bytes of another stream or position differ.
fn body(id: u32, position: usize, length: usize) -> &'static [u8] {
    static BYTES: LazyLock<Vec<u8>> = LazyLock::new(|| (0..2 * READ_MAX).map(|index| (index % 251) as u8).collect());
    &BYTES[(position + id as usize) % 251..][..length]
}

/// One direction of a TCP connection.
#[derive(Clone, Default)]
struct Link {
    /// Bytes in a step, and steps until they arrive.
    bandwidth: usize,
    delay: u64,
    /// The sizes of the sender's buffer, and of all that is under way or unread.
    unsent_max: usize,
    window: usize,
    unsent: Vec<u8>,
    under_way: VecDeque<(u64, Vec<u8>)>,
}

/// What an application does with a stream.
#[derive(Clone, Copy, Debug, Default)]
struct Script {
    /// The length of the body that it sends, and of its parts.
    length: usize,
    part: usize,
    /// It reads nothing in these steps after the beginning.
    stalls: (u64, u64),
    cancels_after: Option<u64>,
    /// It keeps the stream for this number of steps after the end.
    lingers: u64,
    has_huge_head: bool,
}

struct Application {
    script: Script,
    begun: u64,
    /// The lengths of the sent body, and of the received head and body.
    sent: usize,
    received: usize,
    ended: Option<u64>,
}

/// A proxy with its applications.
struct Side {
    session: Session,
    heads: [&'static [u8]; 2],
    input: Vec<u8>,
    output: Vec<u8>,
    has_waited: bool,
    applications: BTreeMap<u32, Application>,
}

struct World {
    start: Instant,
    step: u64,
    /// The client and the server, each with the link on which it sends.
    sides: [Side; 2],
    links: [Link; 2],
    scripts: BTreeMap<u32, [Script; 2]>,
    /// The step in which the client had the whole response.
    done: BTreeMap<u32, u64>,
}

impl Script {
    fn of(length: usize) -> Self {
        Self { length, part: READ_MAX, ..Self::default() }
    }

    fn drawn(rng: &mut SmallRng) -> Self {
        let length = [0, 2, 3_000, 70_000, if rng.random_bool(0.1) { 1_500_000 } else { 100 }][rng.random_range(0..5)];
        let stall = [0, 0, 0, 300, if rng.random_bool(0.2) { u64::MAX } else { 5 }][rng.random_range(0..5)];
        Self {
            length,
            part: rng.random_range(length / 50 + 1..=READ_MAX),
            stalls: (rng.random_range(0..20), stall),
            cancels_after: rng.random_bool(0.05).then(|| rng.random_range(0..100)),
            lingers: [0, 0, 50][rng.random_range(0..3)],
            has_huge_head: rng.random_bool(0.01),
        }
    }

    fn is_faulty(&self) -> bool {
        self.cancels_after.is_some() || self.has_huge_head || self.stalls.1 == u64::MAX
    }
}

impl Side {
    fn begin(&mut self, id: u32, script: Script, step: u64) {
        let head = self.heads[0];
        let huge = || [&head[..head.len() - 2], b"x: ", &[b'~'; 200 << 10], b"\r\n\r\n"].concat();
        self.session.write_head(id, &if script.has_huge_head { huge() } else { head.to_vec() }, script.length == 0);
        self.applications.insert(id, Application { script, begun: step, sent: 0, received: 0, ended: None });
    }

    /// Reads and writes the socket as the task of a connection does.
    fn transfer(&mut self, (incoming, outgoing): (&mut Link, &mut Link), step: u64, now: Instant) {
        while self.session.wants_input() && incoming.under_way.front().is_some_and(|(arrival, _)| *arrival <= step) {
            self.input.extend(incoming.under_way.pop_front().unwrap().1);
            let taken = self.session.receive(&self.input, now);
            self.input.drain(..taken);
        }
        loop {
            let accepted = self.output.len().min(outgoing.unsent_max - outgoing.unsent.len());
            outgoing.unsent.extend_from_slice(&self.output[..accepted]);
            self.output.drain(..accepted);
            if !self.output.is_empty() {
                self.has_waited = true;
                return;
            }
            self.output = self.session.take_output(std::mem::take(&mut self.has_waited));
            if self.output.is_empty() {
                return;
            }
        }
    }

    /// Lets an application act, and returns whether it keeps its stream.
    fn act(&mut self, id: u32, [own, other]: [Script; 2], step: u64, now: Instant) -> bool {
        let Self { session, applications, heads: [_, head], .. } = self;
        let application = applications.get_mut(&id).unwrap();
        let age = step - application.begun;
        while !(own.stalls.0..own.stalls.1).contains(&age)
            && let piece = session.read(id, now)
            && !piece.is_empty()
        {
            let data = if application.received == 0 { piece.strip_prefix(*head).unwrap() } else { &piece };
            assert!(data == body(id, application.received.saturating_sub(head.len()), data.len()), "stream {id}");
            application.received += piece.len();
        }
        while application.sent < own.length && !session.streams[&id].is_sending() && session.streams[&id].is_open() {
            let part = body(id, application.sent, own.part.min(own.length - application.sent));
            application.sent += part.len();
            session.send(id, part.to_vec(), application.sent == own.length);
        }
        let stream = &session.streams[&id];
        if stream.has_ended && stream.is_finished && stream.input.is_empty() {
            assert_eq!(application.received, head.len() + other.length, "stream {id}");
            return step < *application.ended.get_or_insert(step) + application.script.lingers;
        }
        let cause = stream.reset_cause;
        assert!(cause.is_none() || own.is_faulty() || other.is_faulty(), "stream {id} has failed: {cause:?}");
        cause.is_none() && own.cancels_after.is_none_or(|after| age < after)
    }

    fn memory(&self) -> usize {
        self.session.streams.values().map(|stream| stream.input.capacity()).sum()
    }
}

impl World {
    fn new(link: &Link) -> Self {
        let start = Instant::now();
        let side = |session, heads| Side {
            session,
            heads,
            input: Vec::new(),
            output: Vec::new(),
            has_waited: false,
            applications: BTreeMap::new(),
        };
        let sides = [
            side(Session::client(None, start), [REQUEST, RESPONSE]),
            side(Session::server(None, start), [RESPONSE, REQUEST]),
        ];
        let links = [link.clone(), link.clone()];
        Self { start, step: 0, sides, links, scripts: BTreeMap::new(), done: BTreeMap::new() }
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.step)
    }

    /// Begins a call with the scripts of the client and the server, if the connection has room.
    fn call(&mut self, scripts: [Script; 2]) -> Option<u32> {
        let now = self.now();
        let id = self.sides[0].session.open(now)?;
        self.sides[0].begin(id, scripts[0], self.step);
        self.scripts.insert(id, scripts);
        Some(id)
    }

    /// Makes a step, and checks the laws that hold at all times.
    fn advance(&mut self) {
        self.step += 1;
        let step = self.step;
        let now = self.now();
        for (index, side) in self.sides.iter_mut().enumerate() {
            let [incoming, outgoing] = self.links.get_disjoint_mut([1 - index, index]).unwrap();
            // A fast link takes several outputs in a step.
            for _ in 0..=outgoing.bandwidth / READ_MAX {
                side.transfer((incoming, outgoing), step, now);
                while let Some(id) = side.session.opened.pop_front() {
                    side.begin(id, self.scripts[&id][1], step);
                }
                for id in Vec::from_iter(side.applications.keys().copied()) {
                    let scripts = [self.scripts[&id][index], self.scripts[&id][1 - index]];
                    let stays = side.act(id, scripts, step, now);
                    if let (0, Some(ended)) = (index, side.applications[&id].ended) {
                        self.done.insert(id, ended);
                    }
                    if !stays {
                        side.applications.remove(&id);
                        side.session.close(id);
                    }
                }
            }
            let under_way: usize = outgoing.under_way.iter().map(|(_, bytes)| bytes.len()).sum();
            let length = outgoing.unsent.len().min(outgoing.bandwidth).min(outgoing.window - under_way);
            if length > 0 {
                outgoing.under_way.push_back((step + outgoing.delay, outgoing.unsent[..length].to_vec()));
                outgoing.unsent.drain(..length);
            }
            assert!(!side.session.is_over, "the connection has ended");
            let most = side.session.streams.len() * (STREAM_WINDOW_FREE as usize + 2 * READ_MAX) + GROWTH_MAX as usize;
            assert!(side.memory() <= most && side.output.len() + side.session.output.len() < 400 << 10);
        }
        let open = self.sides[1].session.streams.values().filter(|stream| stream.is_open()).count();
        assert!(open <= 240, "the server counts {open} streams, more than the client opens");
    }

    /// The bytes that the client has received on each open stream in this number of steps.
    fn downloads(&mut self, steps: u64) -> Vec<usize> {
        let received =
            |world: &Self| Vec::from_iter(world.sides[0].applications.values().map(|application| application.received));
        let before = received(self);
        (0..steps).for_each(|_| self.advance());
        received(self).iter().zip(before).map(|(after, before)| after - before).collect()
    }
}

fn drawn_link(rng: &mut SmallRng) -> Link {
    let bandwidth = rng.random_range(20_000..200_000);
    let delay = rng.random_range(0..10);
    let unsent_max = 1 << rng.random_range(14..19);
    let window = bandwidth * (delay as usize + 1);
    Link { bandwidth, delay, unsent_max, window: window << rng.random_range(0..3), ..Link::default() }
}

#[test]
fn each_call_succeeds_whatever_the_others_do() {
    let mut rng = seeded();
    for _ in 0..4 {
        let mut world = World::new(&drawn_link(&mut rng));
        let mut wanted = Vec::new();
        let at_once = [3, 50, 300][rng.random_range(0..3)];
        let is_open = |world: &World| world.scripts.len() < 400 && !world.sides[0].session.is_draining;
        while is_open(&world) || wanted.iter().any(|id| !world.done.contains_key(id)) {
            for _ in 0..rng.random_range(0..at_once) {
                let scripts = [Script::drawn(&mut rng), Script::drawn(&mut rng)];
                if is_open(&world)
                    && let Some(id) = world.call(scripts)
                    && !scripts.iter().any(Script::is_faulty)
                {
                    wanted.push(id);
                }
            }
            world.advance();
            assert!(world.step < 30_000, "some calls make no progress");
        }
        assert!(wanted.len() > 100);
    }
}

#[test]
fn both_sides_go_on_when_both_have_filled_tiny_buffers() {
    let mut world = World::new(&Link { bandwidth: 4096, delay: 0, unsent_max: 4096, window: 4096, ..Link::default() });
    (0..4).for_each(|_| assert!(world.call([Script::of(1_200_000); 2]).is_some()));
    while world.done.len() < 4 {
        world.advance();
        assert!(world.step < 1_300, "the link is not used in both directions");
    }
}

#[test]
fn downloads_share_a_full_link_and_a_small_answer_passes_them() {
    let mut rng = seeded();
    let link = Link { bandwidth: 12_500, unsent_max: 128 << 10, window: 1 << 20, ..drawn_link(&mut rng) };
    let mut world = World::new(&link);
    let count = rng.random_range(2..20);
    for _ in 0..count {
        world.call([Script::of(0), Script::of(usize::MAX)]);
        world.downloads(rng.random_range(0..30));
    }
    world.downloads(100);
    let shares = world.downloads(1_000);
    let fair = link.bandwidth * 1_000 / count;
    assert!(shares.iter().all(|share| share.abs_diff(fair) < fair / 10), "{shares:?}");
    for _ in 0..10 {
        let id = world.call([Script::of(0), Script::of(2)]).unwrap();
        let begun = world.step;
        (0..100).for_each(|_| world.advance());
        // The answer waits for the kernel's queue, and for one batch.
        let most = 2 * link.delay + ((link.unsent_max + (64 << 10)) / link.bandwidth) as u64 + 3;
        assert!(world.done[&id] - begun <= most, "{} steps", world.done[&id] - begun);
    }
}

#[test]
fn windows_grow_until_a_long_link_is_full() {
    let link = Link { bandwidth: 150_000, delay: 25, unsent_max: 256 << 10, window: 64 << 20, ..Link::default() };
    for count in [1, 8] {
        let mut world = World::new(&link);
        (0..count).for_each(|_| assert!(world.call([Script::of(0), Script::of(usize::MAX)]).is_some()));
        world.downloads(800);
        let sum: usize = world.downloads(300).iter().sum();
        assert!(sum > link.bandwidth * 300 * 9 / 10, "{count} streams: {} bytes in a step", sum / 300);
    }
}

#[test]
fn a_client_that_does_not_read_costs_the_first_window() {
    let mut world = World::new(&Link { bandwidth: 1 << 20, unsent_max: 1 << 20, window: 8 << 20, ..Link::default() });
    let stalled = Script { stalls: (0, u64::MAX), ..Script::of(0) };
    (0..100).for_each(|_| assert!(world.call([stalled, Script::of(usize::MAX)]).is_some()));
    world.downloads(50);
    assert!((100 << 18..100 * (330 << 10)).contains(&world.sides[0].memory()), "{}", world.sides[0].memory());
}
