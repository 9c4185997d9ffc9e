//! The dependency graph of the transactions in a test history.

use std::collections::{BTreeMap, BTreeSet};

use super::txn::{Status, Txn};
use super::versions::Versions;

/// The kind of a dependency between two transactions, in order of severity: a cycle of the earlier kinds is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EdgeKind {
    /// The second transaction appended the list element that directly follows one that the first transaction appended.
    WriteWrite,
    /// The second transaction read an element that the first one appended.
    WriteRead,
    /// The first transaction read a list without the element that the second one appended (an anti-dependency).
    ReadWrite,
    /// The first transaction ended before the second began.
    RealTime,
}

/// A dependency between two transactions, which are given by their positions in the history.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Edge {
    pub from: usize,
    pub to: usize,
    pub kind: EdgeKind,
    /// The key of the list that shows the dependency; empty for a real-time dependency.
    pub key: String,
}

/// All dependencies between the transactions of a history.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    pub out: BTreeMap<usize, Vec<Edge>>,
}

impl Graph {
    /// Builds the dependency graph from the version orders of the lists and from the times of the transactions.
    #[must_use]
    pub fn of(txns: &[Txn], versions: &Versions) -> Self {
        let mut edges: BTreeSet<Edge> = BTreeSet::new();
        let mut add = |from: usize, to: usize, kind: EdgeKind, key: &str| {
            if from != to {
                edges.insert(Edge { from, to, kind, key: key.to_owned() });
            }
        };
        let writer = |key: &str, value: &u64| versions.writer.get(&(key.to_owned(), *value)).copied();
        for (key, order) in &versions.order {
            for pair in order.windows(2) {
                if let (Some(from), Some(to)) = (writer(key, &pair[0]), writer(key, &pair[1])) {
                    add(from, to, EdgeKind::WriteWrite, key);
                }
            }
        }
        for (at, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.status == Status::Committed) {
            for (key, list) in txn.foreign_reads() {
                if let Some(from) = list.last().and_then(|last| writer(key, last)) {
                    add(from, at, EdgeKind::WriteRead, key);
                }
                let order = &versions.order[key];
                let next = order.starts_with(list).then(|| order.get(list.len())).flatten();
                if let Some(to) = next.and_then(|next| writer(key, next)) {
                    add(at, to, EdgeKind::ReadWrite, key);
                }
            }
        }
        for (from, to) in real_time(txns, versions) {
            add(from, to, EdgeKind::RealTime, "");
        }
        let mut graph = Self::default();
        for edge in edges {
            graph.out.entry(edge.from).or_default().push(edge);
        }
        graph
    }

    /// The dependencies that start at a transaction.
    #[must_use]
    pub fn from(&self, node: usize) -> &[Edge] {
        self.out.get(&node).map_or(&[], Vec::as_slice)
    }

    /// The strongly connected components of the dependency graph that have more than one transaction.
    #[must_use]
    pub fn components(&self) -> Vec<BTreeSet<usize>> {
        Tarjan::run(self)
    }
}

/// The real-time order of the transactions, without edges that follow from others: a transaction depends on an ended
/// one only if no third transaction began and ended between the two.
fn real_time(txns: &[Txn], versions: &Versions) -> Vec<(usize, usize)> {
    let mut marks: Vec<(u64, bool, usize)> = Vec::new();
    for (at, txn) in txns.iter().enumerate().filter(|(_, txn)| versions.took_effect(txn)) {
        marks.push((txn.invoke_ns, false, at));
        if let Some(ns) = txn.return_ns
            && txn.status == Status::Committed
        {
            marks.push((ns, true, at));
        }
    }
    // Transactions that end and begin at the same instant overlap, so begins are sorted first.
    marks.sort_unstable();
    let mut edges = Vec::new();
    let mut frontier: Vec<usize> = Vec::new();
    for (_, ends, at) in marks {
        if ends {
            frontier.retain(|earlier| txns[*earlier].return_ns.is_none_or(|ns| ns >= txns[at].invoke_ns));
            frontier.push(at);
        } else {
            edges.extend(frontier.iter().map(|earlier| (*earlier, at)));
        }
    }
    edges
}

/// Tarjan's algorithm for strongly connected components, with an explicit stack: recursion over a long history would
/// overflow the thread's stack.
struct Tarjan<'a> {
    graph: &'a Graph,
    index: BTreeMap<usize, usize>,
    low: BTreeMap<usize, usize>,
    open: Vec<usize>,
    is_open: BTreeSet<usize>,
    components: Vec<BTreeSet<usize>>,
}

impl<'a> Tarjan<'a> {
    fn run(graph: &'a Graph) -> Vec<BTreeSet<usize>> {
        let index = BTreeMap::new();
        let low = BTreeMap::new();
        let mut run = Self { graph, index, low, open: Vec::new(), is_open: BTreeSet::new(), components: Vec::new() };
        for node in graph.out.keys() {
            if !run.index.contains_key(node) {
                run.visit(*node);
            }
        }
        run.components
    }

    fn visit(&mut self, root: usize) {
        let mut calls: Vec<(usize, usize)> = vec![(root, 0)];
        self.enter(root);
        while let Some((node, next)) = calls.last_mut() {
            let node = *node;
            let edge = self.graph.from(node).get(*next).map(|edge| edge.to);
            *next += 1;
            match edge {
                Some(to) if !self.index.contains_key(&to) => {
                    self.enter(to);
                    calls.push((to, 0));
                }
                Some(to) => {
                    if self.is_open.contains(&to) {
                        self.lower(node, self.index[&to]);
                    }
                }
                None => {
                    calls.pop();
                    if let Some((parent, _)) = calls.last() {
                        self.lower(*parent, self.low[&node]);
                    }
                    self.close(node);
                }
            }
        }
    }

    fn enter(&mut self, node: usize) {
        let at = self.index.len();
        self.index.insert(node, at);
        self.low.insert(node, at);
        self.open.push(node);
        self.is_open.insert(node);
    }

    fn lower(&mut self, node: usize, to: usize) {
        if let Some(low) = self.low.get_mut(&node) {
            *low = (*low).min(to);
        }
    }

    fn close(&mut self, node: usize) {
        if self.low[&node] != self.index[&node] {
            return;
        }
        let mut component = BTreeSet::new();
        while let Some(member) = self.open.pop() {
            self.is_open.remove(&member);
            component.insert(member);
            if member == node {
                break;
            }
        }
        if component.len() > 1 {
            self.components.push(component);
        }
    }
}
