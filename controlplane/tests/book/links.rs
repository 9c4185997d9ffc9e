//! Checks the relative links of the Markdown files in the root of the clone, in `docs/` and beside the code, with their
//! anchors, and the structure of the manual.

use std::path::{Path, PathBuf};

#[test]
fn relative_links_name_existing_files_and_headings() {
    let clone = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap();
    let mut broken = Vec::new();
    let docs = [".", "docs", "docs/book", "docs/book/reference", "docs/decisions", "docs/development"];
    let of_docs = docs.iter().flat_map(|folder| pages(&clone.join(folder)));
    let of_code =
        ["api", "controlplane", "jepsen", "proxy-lite"].iter().flat_map(|folder| readmes(&clone.join(folder)));
    for page in of_docs.chain(of_code) {
        let text = prose(&page);
        let targets = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for target in targets.filter(|target| !target.contains("://")) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let file = if file.is_empty() { page.clone() } else { page.parent().unwrap().join(file) };
            if !file.exists() || !(anchor.is_empty() || has_heading(&file, anchor)) {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn the_site_has_each_page_and_all_that_they_link_to() {
    let book = weft_testkit::repository().join("docs/book");
    let summary = prose(&book.join("SUMMARY.md"));
    for page in [pages(&book), pages(&book.join("reference"))].concat() {
        let name = page.strip_prefix(&book).unwrap().to_str().unwrap();
        assert!(name == "SUMMARY.md" || summary.contains(&format!("]({name})")), "SUMMARY.md lacks {name}");
        let outside = if name.contains('/') { "](../../" } else { "](../" };
        assert!(!prose(&page).contains(outside), "{name} links to a file that the site does not have");
    }
}

#[test]
fn first_steps_tasks_and_concepts_have_at_most_40000_words() {
    let pages = pages(&weft_testkit::repository().join("docs/book"));
    let words: usize = pages.iter().map(|page| std::fs::read_to_string(page).unwrap().split_whitespace().count()).sum();
    assert!(words <= 40_000, "{words} words: move details to docs/book/reference");
}

pub(crate) fn pages(folder: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|extension| extension == "md")).collect()
}

/// The README files in a folder and below it.
fn readmes(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name();
        if name == "README.md" {
            found.push(entry.path());
        } else if entry.file_type().unwrap().is_dir() && name != "target" && name != "node_modules" {
            found.extend(readmes(&entry.path()));
        }
    }
    found
}

/// Returns the text of a page without its fenced code blocks.
fn prose(page: &Path) -> String {
    std::fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Whether a page has a heading with this anchor, as GitHub derives it.
fn has_heading(page: &Path, anchor: &str) -> bool {
    prose(page).lines().filter(|line| line.starts_with('#')).any(|line| {
        let words = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).eq(anchor.chars())
    })
}
