//! A simulated network of servers, deterministic for a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use weft_model::Timestamp;
use weft_raft::{Server, TransportError};

use super::super::hello::{Answer, Asked, Hello, Question, Verdict};
use super::super::identity::Identity;
use super::super::machine::{Action, LocalServer, Machine, Now, RaftMember, RaftView};

const STEP: Duration = Duration::from_millis(100);
const GREET: Duration = Duration::from_millis(500);

pub(super) struct Node {
    pub(super) local: LocalServer,
    /// The identity that a simulated server has saved on disk.
    pub(super) saved: Identity,
    pub(super) view: RaftView,
    pub(super) machine: Machine,
    pub(super) up: bool,
    pub(super) stopped: Option<String>,
}

enum Message {
    Question(usize, String, Box<Asked>),
    /// A simulated server's answer. It is dropped if the server that sent the request has restarted since, which the
    /// nonce shows.
    Answer((usize, u64), String, Box<Answer>),
    Silence(usize, String),
}

pub(super) struct Net {
    pub(super) servers: Vec<Node>,
    pub(super) faults: bool,
    rng: StdRng,
    now: Duration,
    under_way: Vec<(Duration, Message)>,
    /// Pairs of servers without a connection, by direction.
    cut: BTreeSet<(usize, usize)>,
    founded: BTreeSet<String>,
}

impl Net {
    pub(super) fn new(seed: u64, servers: usize, expect: u32) -> Self {
        let mut net = Self {
            servers: Vec::new(),
            faults: false,
            rng: StdRng::seed_from_u64(seed),
            now: Duration::from_secs(1),
            under_way: Vec::new(),
            cut: BTreeSet::new(),
            founded: BTreeSet::new(),
        };
        for _ in 0..servers {
            net.add(expect);
        }
        net
    }

    /// Adds a new server that knows the addresses of the first three.
    pub(super) fn add(&mut self, expect: u32) -> usize {
        let number = self.servers.len();
        let server = Server {
            name: format!("n{number}"),
            server_id: format!("id{number}"),
            address: format!("h{number}:1"),
            read_replica: false,
        };
        let retry_join = if expect == 1 { BTreeSet::new() } else { (0..3).map(|n| format!("h{n}:1")).collect() };
        let local =
            LocalServer { server, version: "1".to_owned(), level: 1, expect, retry_join, ..LocalServer::default() };
        let saved = Identity::new(self.rng.random_range(1..u64::MAX / 2), "dc1");
        let machine = Machine::new(local.clone(), saved.clone(), RaftView::default(), self.now());
        self.servers.push(Node { local, saved, view: RaftView::default(), machine, up: true, stopped: None });
        self.start(number);
        number
    }

    /// A server that is not part of the simulated network.
    pub(super) fn stranger(&mut self, name: &str) -> Machine {
        let server = Server {
            name: name.to_owned(),
            server_id: name.to_owned(),
            address: "x:1".to_owned(),
            read_replica: false,
        };
        let local = LocalServer { server, nonce: 99, ..LocalServer::default() };
        Machine::new(local, Identity::new(99, "dc1"), RaftView::default(), self.now())
    }

    pub(super) fn ask(&mut self, server: usize, hello: &Hello) -> Verdict {
        let now = self.now();
        let asked = Asked { hello: hello.clone(), question: Question::Greet };
        self.servers[server].machine.receive(&asked, now).0.verdict
    }

    /// An operator lets a server join the one at an address.
    pub(super) fn invite(&mut self, server: usize, address: &str) {
        let ask = Action::Ask { address: address.to_owned(), question: Question::Invite };
        self.act(server, vec![ask]);
    }

    /// A server's answer to an acceptable new server.
    pub(super) fn answer(&mut self, server: usize) -> Answer {
        let now = self.now();
        let hello = self.stranger("n9").hello(now);
        let asked = Asked { hello, question: Question::Greet };
        self.servers[server].machine.receive(&asked, now).0
    }

    pub(super) fn now(&mut self) -> Now {
        Now { monotonic: self.now, wall: Timestamp(1).plus(self.now), random: self.rng.random() }
    }

    /// The server with the lowest Raft ID.
    pub(super) fn lowest(&self) -> usize {
        (0..self.servers.len()).min_by_key(|server| self.servers[*server].saved.raft_id).unwrap()
    }

    pub(super) fn clusters(&self) -> BTreeSet<String> {
        self.founded.clone()
    }

    /// Simulates the crash of a server: only its saved identity remains.
    pub(super) fn crash(&mut self, server: usize) {
        self.servers[server].up = false;
        self.start(server);
    }

    pub(super) fn heal(&mut self) {
        self.faults = false;
        self.cut.clear();
        for server in &mut self.servers {
            server.up = true;
        }
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.step();
        }
    }

    fn start(&mut self, server: usize) {
        let now = self.now();
        let nonce = self.rng.random();
        let node = &mut self.servers[server];
        node.saved.count += 1;
        node.local.nonce = nonce;
        node.stopped = None;
        node.machine = Machine::new(node.local.clone(), node.saved.clone(), node.view.clone(), now);
    }

    fn step(&mut self) {
        self.now += STEP;
        if self.faults {
            self.disturb();
        }
        self.deliver();
        for server in 0..self.servers.len() {
            if !self.servers[server].up || self.servers[server].stopped.is_some() {
                continue;
            }
            let now = self.now();
            let node = &mut self.servers[server];
            node.machine.receive_view(node.view.clone());
            let mut actions = node.machine.poll(now);
            node.saved = node.machine.identity.clone();
            let greets = self.now.as_millis().is_multiple_of(GREET.as_millis());
            for address in node.machine.targets().into_iter().filter(|_| greets) {
                actions.push(Action::Ask { address, question: Question::Greet });
            }
            self.act(server, actions);
        }
        self.replicate();
    }

    fn disturb(&mut self) {
        let count = self.servers.len();
        let server = self.rng.random_range(0..count);
        match self.rng.random_range(0..40) {
            0 => self.crash(server),
            1..=4 => self.servers[server].up = true,
            5 => drop(self.cut.insert((server, self.rng.random_range(0..count)))),
            6 => self.cut.clear(),
            7 => self.cut = (0..count).flat_map(|other| [(server, other), (other, server)]).collect(),
            _ => {}
        }
    }

    fn at(&self, address: &str) -> Option<usize> {
        self.servers.iter().position(|node| node.local.server.address == address)
    }

    fn deliver(&mut self) {
        let (due, later) = std::mem::take(&mut self.under_way).into_iter().partition(|(at, _)| *at <= self.now);
        self.under_way = later;
        let due: Vec<(Duration, Message)> = due;
        for (_, message) in due {
            let now = self.now();
            match message {
                Message::Question(from, address, asked) => {
                    let to = self.at(&address).filter(|to| self.servers[*to].up && self.servers[*to].stopped.is_none());
                    let Some(to) = to.filter(|to| !self.cut.contains(&(from, *to))) else {
                        self.post(Message::Silence(from, address));
                        continue;
                    };
                    let (mut answer, actions) = self.servers[to].machine.receive(&asked, now);
                    if asked.question == Question::Join && answer.verdict == Verdict::Fine {
                        let cluster = answer.hello.cluster.clone().unwrap();
                        answer.outcome = super::super::hello::JoinProgress::Joined(cluster);
                    }
                    self.act(to, actions);
                    if !self.cut.contains(&(to, from)) {
                        self.post(Message::Answer((from, asked.hello.nonce), address, Box::new(answer)));
                    }
                }
                Message::Answer((to, nonce), address, answer) => {
                    if self.servers[to].up && self.servers[to].local.nonce == nonce {
                        let actions = self.servers[to].machine.receive_answer(&address, &answer, now);
                        self.act(to, actions);
                    }
                }
                Message::Silence(to, address) => {
                    let error = TransportError::Unreachable("connection refused".to_owned());
                    self.servers[to].machine.receive_failure(&address, &error);
                }
            }
        }
    }

    /// Sends a message between simulated servers, which may be delayed or lost.
    fn post(&mut self, message: Message) {
        let late = if self.faults { self.rng.random_range(0..3000) } else { self.rng.random_range(0..50) };
        if !self.faults || self.rng.random_range(0..10) > 0 {
            self.under_way.push((self.now + Duration::from_millis(late), message));
        }
    }

    fn act(&mut self, server: usize, actions: Vec<Action>) {
        let now = self.now();
        self.servers[server].saved = self.servers[server].machine.identity.clone();
        for action in actions {
            match action {
                Action::Ask { address, question } => {
                    let hello = self.servers[server].machine.hello(now);
                    self.post(Message::Question(server, address, Box::new(Asked { hello, question })));
                }
                Action::Bootstrap(members) => {
                    self.founded.insert(self.servers[server].saved.cluster.clone().unwrap());
                    let place = |(id, server)| (id, RaftMember { server, voter: true, matched: None });
                    let members: BTreeMap<_, _> = members.into_iter().map(place).collect();
                    self.servers[server].view = RaftView { initialized: true, members, ..RaftView::default() };
                }
                Action::Stop(why) | Action::Restart(why) => self.servers[server].stopped = Some(why),
                Action::SetAddress { .. } | Action::UpdateServer { .. } | Action::Warn(_) => {}
            }
        }
    }

    /// Replicates the Raft configuration to the members of the cluster.
    fn replicate(&mut self) {
        for from in 0..self.servers.len() {
            let RaftView { initialized: true, members, .. } = self.servers[from].view.clone() else { continue };
            let cluster = self.servers[from].saved.cluster.clone();
            for to in 0..self.servers.len() {
                let node = &mut self.servers[to];
                let cut = self.cut.contains(&(from, to));
                let belongs = node.saved.cluster_or_pledge().map(str::to_owned) == cluster && cluster.is_some();
                if node.up && belongs && !cut && !node.view.initialized && members.contains_key(&node.saved.raft_id) {
                    node.view = RaftView { initialized: true, members: members.clone(), ..RaftView::default() };
                }
            }
        }
    }
}
