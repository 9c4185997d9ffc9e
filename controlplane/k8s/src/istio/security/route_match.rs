//! Which requests of a converted HTTPRoute's rule pass a test of a policy. Such a rule has one match, and its prefix is text.

use serde_json::{Value, json};
use weft_names::patterns::literal;

use super::decisions::{Pattern, Test};
use crate::istio::input::text;
use crate::istio::traffic::{METHODS, is_plain_path};

pub(super) enum Overlap {
    All,
    None,
    /// Rules that match exactly the requests that pass, and treat them as the original rule does.
    Some(Vec<Value>),
    /// Like [`Self::Some`], but the rule has lost its rewrite, so it can only refuse the requests.
    WithoutRewrite(Value),
    Unknown,
}

pub(super) fn overlap(rule: &Value, test: &Test<'_>) -> Overlap {
    let path = &rule["matches"][0]["path"];
    let own = text(&path["value"]);
    match (test, text(&path["type"])) {
        (Test::Methods(methods), _) => of_methods(rule, methods),
        (Test::Path(pattern), "Exact") if pattern.covers(Pattern::Exact(own)) => Overlap::All,
        (Test::Path(_), "Exact") => Overlap::None,
        (Test::Path(pattern), "PathPrefix") => of_prefix(rule, own, *pattern),
        (Test::PathRegex(pattern), "PathPrefix") if own == "/" => with_regex(rule, pattern),
        _ => Overlap::Unknown,
    }
}

pub(super) fn is_for_all(rule: &Value) -> bool {
    rule["matches"] == json!([{"path": {"type": "PathPrefix", "value": "/"}}])
}

pub(super) fn may_share_paths(rule: &Value, other: &Value) -> bool {
    let paths = [&rule["matches"][0]["path"], &other["matches"][0]["path"]];
    let first = text(&paths[0]["value"]);
    let second = text(&paths[1]["value"]);
    paths.iter().any(|path| path["type"] == "RegularExpression")
        || first.starts_with(second)
        || second.starts_with(first)
}

fn of_methods(rule: &Value, methods: &[&str]) -> Overlap {
    match rule["matches"][0]["method"].as_str() {
        Some(own) if methods.contains(&own) => Overlap::All,
        Some(_) => Overlap::None,
        None if methods.iter().all(|method| METHODS.contains(method)) => {
            let with_method = |method: &&str| {
                let mut rule = rule.clone();
                rule["matches"][0]["method"] = json!(method);
                rule
            };
            Overlap::Some(methods.iter().map(with_method).collect())
        }
        None => Overlap::Unknown,
    }
}

fn of_prefix(rule: &Value, prefix: &str, pattern: Pattern<'_>) -> Overlap {
    if pattern.covers(Pattern::Prefix(prefix)) {
        return Overlap::All;
    }
    match pattern {
        Pattern::Suffix(suffix) => with_regex(rule, &both_ends(prefix, suffix)),
        Pattern::Exact(path) | Pattern::Prefix(path) if !path.starts_with(prefix) => Overlap::None,
        Pattern::Exact(path) if !is_plain_path(path) => with_regex(rule, &literal(path)),
        Pattern::Prefix(path) if !is_plain_path(path) => with_regex(rule, &format!("{}.*", literal(path))),
        Pattern::Exact(path) => with_path(rule, "Exact", path, &path[prefix.len()..]),
        Pattern::Prefix(path) => with_path(rule, "PathPrefix", path, &path[prefix.len()..]),
    }
}

/// A regular expression for the paths with a prefix and a suffix, which may overlap.
fn both_ends(prefix: &str, suffix: &str) -> String {
    let mut alternatives = vec![format!("{}.*{}", literal(prefix), literal(suffix))];
    for shared in 1..=suffix.len() {
        if let Some((start, rest)) = suffix.split_at_checked(shared)
            && prefix.ends_with(start)
        {
            alternatives.push(literal(&format!("{prefix}{rest}")));
        }
    }
    format!("(?:{})", alternatives.join("|"))
}

/// `added` is what the new path has after the old prefix. A rewrite must keep it.
fn with_path(rule: &Value, kind: &str, path: &str, added: &str) -> Overlap {
    let mut rule = rule.clone();
    rule["matches"][0]["path"] = json!({"type": kind, "value": path});
    for filter in rule.get_mut("filters").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(replacement) = prefix_rewrite(filter) else { continue };
        let new = format!("{replacement}{added}");
        filter["urlRewrite"]["path"] = if kind == "Exact" {
            json!({"type": "ReplaceFullPath", "replaceFullPath": new})
        } else {
            json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": new})
        };
    }
    Overlap::Some(vec![rule])
}

fn with_regex(rule: &Value, pattern: &str) -> Overlap {
    if weft_model::re2::translate(pattern).is_none() {
        return Overlap::Unknown;
    }

    let mut rule = rule.clone();
    rule["matches"][0]["path"] = json!({"type": "RegularExpression", "value": pattern});
    if let Some(Value::Array(filters)) = rule.get_mut("filters")
        && filters.iter().any(|filter| prefix_rewrite(filter).is_some())
    {
        filters.retain(|filter| prefix_rewrite(filter).is_none());
        return Overlap::WithoutRewrite(rule);
    }
    Overlap::Some(vec![rule])
}

fn prefix_rewrite(filter: &Value) -> Option<&str> {
    filter["urlRewrite"]["path"]["replacePrefixMatch"].as_str()
}
