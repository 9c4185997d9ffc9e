//! Generates the reference of the Helm chart's values from the comments in `values.yaml`.

use std::fmt::Write as _;

use serde_json::Value;
use weft_testkit::repository;

use crate::generated::{compare, table_cell};

const INTRODUCTION: &str = "These are the values of the [Helm chart](kubernetes.md). They have the same names as in Consul's \
    chart, and unknown values are rejected. A value marked YAML can be a map, a list, or a string that contains YAML.\n";

/// A key of `values.yaml` with the comment above it.
#[derive(Debug, PartialEq)]
struct Key {
    path: Vec<String>,
    comment: String,
}

#[test]
fn the_generated_page_of_chart_values_is_current() {
    let text = std::fs::read_to_string(repository().join("deploy/helm/weft/values.yaml")).unwrap();
    let defaults: Value = serde_saphyr::from_str(&text).unwrap();

    let mut page = INTRODUCTION.to_owned();
    for Key { path, comment } in keys(&text).unwrap() {
        let comment = table_cell(&comment);
        if let [section] = path.as_slice() {
            write!(page, "\n## {section}\n\n{comment}\n\n| value | default | meaning |\n|---|---|---|\n").unwrap();
        } else {
            let default = path.iter().fold(&defaults, |value, name| &value[name]);
            writeln!(page, "| `{}` | {} | {comment} |", path.join("."), default_text(default)).unwrap();
        }
    }
    compare("chart-values.md", "Values of the Helm chart", &page);
}

fn default_text(default: &Value) -> String {
    let text = default.to_string();
    if text.len() > 60 || text.contains("\\n") { "see `values.yaml`".to_owned() } else { format!("`{text}`") }
}

/// The sections and values of the file, or the name of a value without a comment. What is nested below a commented
/// value belongs to its default.
fn keys(text: &str) -> Result<Vec<Key>, String> {
    let mut keys = Vec::new();
    let mut path = Vec::new();
    let mut comment = Vec::new();
    let mut value_depth = None;

    for line in text.lines() {
        let content = line.trim_start();
        let depth = (line.len() - content.len()) / 2;
        if content.is_empty() || value_depth.is_some_and(|value_depth| depth > value_depth) {
            comment.clear();
            continue;
        }
        if let Some(words) = content.strip_prefix("# ") {
            comment.push(words);
            continue;
        }

        let (name, default) = content.split_once(':').unwrap();
        path.truncate(depth);
        path.push(name.to_owned());

        let is_section = depth == 0;
        value_depth = if is_section || comment.is_empty() { None } else { Some(depth) };
        if !comment.is_empty() {
            keys.push(Key { path: path.clone(), comment: comment.join(" ") });
            comment.clear();
        } else if is_section || !default.is_empty() {
            return Err(format!("{} needs a comment", path.join(".")));
        }
    }
    Ok(keys)
}

#[test]
fn a_value_without_a_comment_is_refused() {
    let text = "# A section.\na:\n  # A map.\n  b:\n    c: 1\n  d:\n    e: 2\n";
    assert_eq!(keys(text), Err("a.d.e needs a comment".to_owned()));
}
