//! Operations on the graph of a discovery chain's nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{ChainError, CompiledSplit, CompiledTarget, Node, NodeKind, SHARES_MAX};
use crate::config_entry::HeaderModifiers;

/// Checks that the nodes of a discovery chain form no cycle.
pub(super) fn refuse_cycles(nodes: &BTreeMap<String, Node>, start: &str) -> Result<(), ChainError> {
    let mut done = BTreeSet::new();
    walk(nodes, start, &mut Vec::new(), &mut done)
}

/// Searches depth-first from `key` for a node that is already on the current `path`.
fn walk<'a>(
    nodes: &'a BTreeMap<String, Node>,
    key: &'a str,
    path: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Result<(), ChainError> {
    if let Some(first) = path.iter().position(|earlier| *earlier == key) {
        let cycle = path[first..].iter().copied().chain([key]);
        return Err(ChainError::CircularReference { nodes: cycle.map(str::to_owned).collect() });
    }
    if !done.insert(key) {
        return Ok(());
    }

    path.push(key);
    for next in nodes.get(key).into_iter().flat_map(Node::next) {
        // Skip nodes of the discovery chain that were already checked, except those on the current path, which are
        // cycles.
        if path.contains(&next) || !done.contains(next) {
            walk(nodes, next, path, done)?;
        }
    }
    path.pop();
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

/// The splits of a splitter, with those of nested splitters in place of the splits that lead to them.
fn shares(
    nodes: &BTreeMap<String, Node>,
    splits: &[CompiledSplit],
    chain: &str,
) -> Result<Vec<CompiledSplit>, ChainError> {
    let mut flattened = Vec::new();
    for split in splits {
        if let Some(next) = nodes.get(&split.next_node)
            && next.kind == NodeKind::Splitter
        {
            for inner in shares(nodes, &next.splits, chain)? {
                flattened.push(nested(split, inner));
            }
        } else {
            flattened.push(split.clone());
        }

        if flattened.len() > SHARES_MAX {
            return Err(ChainError::TooManySplits { chain: chain.to_owned() });
        }
    }
    Ok(flattened)
}

/// A split of a nested splitter, with the weight and the header changes that it gets from the `outer` split.
fn nested(outer: &CompiledSplit, mut inner: CompiledSplit) -> CompiledSplit {
    inner.weight = scale(outer.weight, inner.weight);

    let outer = &outer.definition;
    let split = &mut inner.definition;
    split.request_headers = HeaderModifiers::merged(outer.request_headers.as_ref(), split.request_headers.as_ref());
    split.response_headers = HeaderModifiers::merged(outer.response_headers.as_ref(), split.response_headers.as_ref());
    inner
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
    let mut pending = vec![start.to_owned()];
    while let Some(key) = pending.pop() {
        if used.insert(key.clone()) {
            pending.extend(nodes.get(&key).into_iter().flat_map(Node::next).map(str::to_owned));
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
