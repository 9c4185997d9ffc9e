//! Checks the relative links of the Markdown files in the root of the clone and in `docs/`, with their anchors, and the
//! structure of the manual.

use std::path::{Path, PathBuf};

#[test]
fn relative_links_name_existing_files_and_headings() {
    let clone = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().unwrap();
    let mut broken = Vec::new();
    let docs = [".", "docs", "docs/book", "docs/book/reference", "docs/decisions", "docs/development"];
    let code = [
        "api",
        "jepsen",
        "proxy-lite",
        "controlplane/mesh/xds",
        "controlplane/tests/bench",
        "controlplane/tests/deploy/clients",
    ];
    for page in docs.iter().chain(&code).flat_map(|folder| pages(&clone.join(folder))) {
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
