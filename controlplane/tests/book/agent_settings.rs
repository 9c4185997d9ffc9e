//! Generates the reference of the agent's settings, and checks its keys and defaults against the code that reads them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Value, json};
use weft_settings::{Flags, KeySupport};

use crate::descriptions::{self, code_list};
use crate::generated::{compare, table_cell};

const TABLE: &str = "controlplane/agent/settings/src/descriptions.table";

const INTRODUCTION: &str = "These are the keys of an agent's [configuration files](configuration.md). A dot separates a block \
    from its keys, so `ports.http` is written `ports { http = 8500 }`. Keys in the same row are synonyms unless the row says \
    otherwise, and a key without a default is unset.\n";

const UNSUPPORTED: &str = "\n## Unsupported Consul keys\n\nThe agent accepts these keys silently if their value asks for \
    nothing that weft lacks, such as an empty block. Otherwise it reacts as follows.\n\n| keys | the agent |\n|---|---|\n";

#[test]
fn the_generated_page_of_agent_settings_is_current() {
    let sections = descriptions::read::<3>(TABLE);
    descriptions::assert_complete(TABLE, &sections, weft_settings::supported_keys().map(str::to_owned).collect());

    let mut page = INTRODUCTION.to_owned();
    for section in sections {
        write!(page, "\n## {}\n\n| key | default | meaning |\n|---|---|---|\n", section.title).unwrap();
        for [keys, default, meaning] in section.rows {
            let default = if literal(&default).is_some() { format!("`{default}`") } else { default };
            writeln!(page, "| {} | {default} | {meaning} |", code_list(&keys)).unwrap();
        }
    }

    let mut by_reaction = BTreeMap::<String, Vec<&str>>::new();
    for (key, support) in weft_settings::unsupported_keys() {
        let reaction = match support {
            KeySupport::Refused(reason) => format!("does not start: \"{reason}\""),
            KeySupport::Noted(note) => {
                format!("ignores it, and logs: \"{}\"", note.trim_start_matches("has no effect: "))
            }
            KeySupport::Accepted => "silently ignores it".to_owned(),
        };
        by_reaction.entry(reaction).or_default().push(key);
    }
    page.push_str(UNSUPPORTED);
    for (reaction, keys) in by_reaction {
        writeln!(page, "| {} | {} |", code_list(&keys.join(" ")), table_cell(&reaction)).unwrap();
    }
    compare("agent-settings.md", "Agent settings", &page);
}

#[test]
fn setting_a_key_to_its_default_on_the_generated_page_changes_nothing() {
    let unset = resolved(&json!({}));
    assert_ne!(resolved(&json!({"log_rotate_duration": "1h"})), unset);

    let mut wrong = Vec::new();
    for [keys, default, _] in descriptions::read::<3>(TABLE).into_iter().flat_map(|section| section.rows) {
        let Some(default) = literal(&default) else { continue };
        for key in keys.split(' ') {
            let file = key.rsplit('.').fold(default.clone(), |value, name| json!({name: value}));
            if resolved(&file) != unset {
                wrong.push(key.to_owned());
            }
        }
    }
    assert!(wrong.is_empty(), "{TABLE} has wrong defaults for {wrong:?}");
}

/// A default that is a value, and not an explanation.
fn literal(default: &str) -> Option<Value> {
    serde_json::from_str(default).ok()
}

/// The configuration of a client agent with this file, without the record of where its values come from.
fn resolved(file: &Value) -> String {
    let base = json!({"data_dir": "/nonexistent/weft", "advertise_addr": "127.0.0.1", "log_file": "weft.log"});
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("1.json"), base.to_string()).unwrap();
    std::fs::write(dir.path().join("2.json"), file.to_string()).unwrap();

    let flags = Flags { config: vec![dir.path().to_owned()], ..Flags::default() };
    let config = weft_settings::load(&flags).unwrap_or_else(|faults| panic!("{file}: {faults}"));
    format!("{config:?}").split_once("source: Flags").unwrap().0.to_owned()
}
