//! Reads a crate's `descriptions.table`, which describes its settings or metrics without adding to the binary.

use std::collections::BTreeSet;

/// A line `## TITLE`, and the rows below it, whose cells are separated by `|`.
pub(crate) struct Section<const CELLS: usize> {
    pub(crate) title: String,
    pub(crate) rows: Vec<[String; CELLS]>,
}

pub(crate) fn read<const CELLS: usize>(path: &str) -> Vec<Section<CELLS>> {
    let text = std::fs::read_to_string(weft_testkit::repository().join(path)).unwrap();
    let mut sections = Vec::new();
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            sections.push(Section { title: title.to_owned(), rows: Vec::new() });
        } else if !line.is_empty() && !line.starts_with('#') {
            let cells = Vec::from_iter(line.split('|').map(|cell| cell.trim().to_owned()));
            let row = cells.try_into().unwrap_or_else(|_| panic!("{path}: expected {CELLS} cells: {line}"));
            sections.last_mut().unwrap().rows.push(row);
        }
    }
    sections
}

/// Checks that the first cells have each name of the code exactly once, and no other.
pub(crate) fn assert_complete<const CELLS: usize>(
    path: &str,
    sections: &[Section<CELLS>],
    mut names: BTreeSet<String>,
) {
    for name in sections.iter().flat_map(|section| &section.rows).flat_map(|row| row[0].split(' ')) {
        assert!(names.remove(name), "{path} describes {name} twice, or the code does not have it");
    }
    assert!(names.is_empty(), "describe these in {path}: {names:?}");
}

/// Formats the words of a cell as a list of code spans.
pub(crate) fn code_list(words: &str) -> String {
    Vec::from_iter(words.split_whitespace().map(|word| format!("`{word}`"))).join(", ")
}
