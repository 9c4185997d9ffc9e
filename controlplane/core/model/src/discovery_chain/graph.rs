//! Operations on the graph of a discovery chain's nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChainError, CompiledSplit, CompiledTarget, Node, NodeKind, SHARES_MAX};
use crate::config_entry::HeaderModifiers;

/// Checks that the nodes of a discovery chain form no cycle.
pub(super) fn refuse_circles(nodes: &BTreeMap<String, Node>, start: &str) -> Result<(), ChainError> {
    let mut done = BTreeSet::new();
    walk(nodes, start, &mut Vec::new(), &mut done)
}

fn walk<'a>(
    nodes: &'a BTreeMap<String, Node>,
    key: &'a str,
    way: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Result<(), ChainError> {
    if let Some(first) = way.iter().position(|earlier| *earlier == key) {
        let cycle = way[first..].iter().copied().chain([key]);
        return Err(ChainError::CircularReference { nodes: cycle.map(str::to_owned).collect() });
    }
    if !done.insert(key) {
        return Ok(());
    }
    way.push(key);
    for next in nodes.get(key).into_iter().flat_map(Node::next) {
        // Skip nodes of the discovery chain that were already checked, except those on the current path, which are
        // cycles.
        if way.contains(&next) || !done.contains(next) {
            walk(nodes, next, way, done)?;
        }
    }
    way.pop();
    Ok(())
}

/// Replaces each split of a service splitter that leads to another splitter by the scaled splits of that splitter.
///
/// # Errors
/// A splitter has more than [`SHARES_MAX`] splits.
pub(super) fn flatten(nodes: &mut BTreeMap<String, Node>, chain: &str) -> Result<(), ChainError> {
    let splitters: Vec<String> =
        nodes.iter().filter(|(_, node)| node.kind == NodeKind::Splitter).map(|(key, _)| key.clone()).collect();
    for key in splitters {
        let splits = nodes.get(&key).map(|node| shares(nodes, &node.splits, chain)).transpose()?;
        if let Some(node) = nodes.get_mut(&key) {
            node.splits = splits.unwrap_or_default();
        }
    }
    Ok(())
}

fn shares(
    nodes: &BTreeMap<String, Node>,
    splits: &[CompiledSplit],
    chain: &str,
) -> Result<Vec<CompiledSplit>, ChainError> {
    let mut all = Vec::new();
    for split in splits {
        match nodes.get(&split.next_node).filter(|node| node.kind == NodeKind::Splitter) {
            None => all.push(split.clone()),
            Some(next) => {
                let outer = &split.definition;
                let weight = split.weight;
                all.extend(shares(nodes, &next.splits, chain)?.into_iter().map(|mut inner| {
                    inner.weight = scale(weight, inner.weight);
                    let own = &mut inner.definition;
                    let merged = HeaderModifiers::merged;
                    own.request_headers = merged(outer.request_headers.as_ref(), own.request_headers.as_ref());
                    own.response_headers = merged(outer.response_headers.as_ref(), own.response_headers.as_ref());
                    inner
                }));
            }
        }
        if all.len() > SHARES_MAX {
            return Err(ChainError::TooManySplits { chain: chain.to_owned() });
        }
    }
    Ok(all)
}

/// A percentage of a percentage, rounded to hundredths of a percent.
fn scale(outer: f64, inner: f64) -> f64 {
    (outer * inner).round() / 100.0
}

/// Removes nodes and targets of a discovery chain that cannot be reached from `start`.
pub(super) fn drop_unused(
    nodes: &mut BTreeMap<String, Node>,
    targets: &mut BTreeMap<String, CompiledTarget>,
    start: &str,
) {
    let mut used = BTreeSet::new();
    let mut ahead = vec![start.to_owned()];
    while let Some(key) = ahead.pop() {
        if used.insert(key.clone()) {
            ahead.extend(nodes.get(&key).into_iter().flat_map(Node::next).map(str::to_owned));
        }
    }
    nodes.retain(|key, _| used.contains(key));
    let resolvers = nodes.values().filter_map(|node| node.resolver.as_ref());
    let kept: BTreeSet<&String> = resolvers
        .flat_map(|resolver| {
            [&resolver.target].into_iter().chain(resolver.failover.iter().flat_map(|failover| &failover.targets))
        })
        .collect();
    targets.retain(|id, _| kept.contains(id));
}
