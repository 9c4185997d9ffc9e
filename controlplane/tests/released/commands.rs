//! Reads all commands and flags of a `weft` binary from its `--help` output.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use tokio::process::Command;

async fn help(binary: &Path, words: &[&str]) -> String {
    let output = Command::new(binary).args(words).arg("--help").output().await.unwrap();
    assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns all commands, and all flags with their commands: `kv put`, `kv put --cas`.
pub(crate) async fn tree(binary: &Path) -> BTreeSet<String> {
    let mut tree = BTreeSet::new();
    let mut open = VecDeque::from([String::new()]);
    while let Some(command) = open.pop_front() {
        let words: Vec<_> = command.split_whitespace().collect();
        let mut in_commands = false;
        let mut text = help(binary, &words).await;
        if text.contains("see \"weft options\"") {
            text += &String::from_utf8(Command::new(binary).arg("options").output().await.unwrap().stdout).unwrap();
        }
        for line in text.lines() {
            if !line.starts_with(' ') {
                // The first help has its commands in groups.
                let is_group =
                    command.is_empty() && line.ends_with(':') && !["Options:", "First steps:"].contains(&line);
                in_commands = line == "Commands:" || is_group;
                continue;
            }
            let Some(word) = line.split_whitespace().next() else { continue };
            if in_commands && line.starts_with("  ") && !line.starts_with("   ") && word != "help" {
                open.push_back(format!("{command} {word}").trim().to_owned());
            }
            let is_flag = word.starts_with('-') && line.len() - line.trim_start().len() <= 6;
            if !in_commands && is_flag {
                let flags = line.split_whitespace().take_while(|word| word.starts_with('-'));
                let flags = flags.map(|flag| flag.trim_end_matches(',').split(['=', '[']).next().unwrap_or_default());
                tree.extend(flags.map(|flag| format!("{command} {flag}").trim().to_owned()));
            }
        }
        if !command.is_empty() {
            tree.insert(command);
        }
    }
    tree
}

/// Whether a command accepts a flag, even if its help does not list it.
pub(crate) async fn takes(binary: &Path, words: &str) -> bool {
    let output = Command::new(binary).args(words.split(' ')).arg("--help").output().await.unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    !said.contains("unexpected argument") && !said.contains("unrecognized subcommand")
}
