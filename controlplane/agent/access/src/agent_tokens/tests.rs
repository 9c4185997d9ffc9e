//! Agent tokens that are set over the API and saved in the data directory.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Barrier;
use std::{fs, thread};

use super::*;

/// Each kind of agent token, with its name in Consul's `acl-tokens.json`.
const KINDS: [(AgentToken, &str); 6] = [
    (AgentToken::Default, "default"),
    (AgentToken::Agent, "agent"),
    (AgentToken::Recovery, "agent_recovery"),
    (AgentToken::Replication, "replication"),
    (AgentToken::Dns, "dns"),
    (AgentToken::Registration, "config_file_service_registration"),
];

fn open(data_dir: &Path) -> anyhow::Result<AgentTokens> {
    let configured = KINDS.map(|(kind, _)| (kind, "configured".into()));
    AgentTokens::open(configured.into(), Some(data_dir.join(saved_tokens::FILE)))
}

#[test]
fn a_saved_token_is_private_and_overrides_the_configuration() {
    for (kind, name) in KINDS {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path()).unwrap().set(kind, "saved".into()).unwrap();

        let file = dir.path().join("acl-tokens.json");
        assert_eq!(fs::read_to_string(&file).unwrap(), format!(r#"{{"{name}":"saved"}}"#));
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

        let restarted = open(dir.path()).unwrap();
        for (other, _) in KINDS {
            assert_eq!(restarted.or_default(other).reveal(), if other == kind { "saved" } else { "configured" });
        }
    }
}

#[test]
fn a_damaged_file_is_refused_without_showing_its_content() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(saved_tokens::FILE), r#""hunter2""#).unwrap();

    let error = format!("{:#}", open(dir.path()).err().unwrap());
    assert!(error.contains("acl-tokens.json is damaged") && !error.contains("hunter2"), "{error}");
}

#[test]
fn a_token_that_cannot_be_saved_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = open(&dir.path().join("missing")).unwrap();

    assert!(matches!(tokens.set(AgentToken::Agent, "new".into()), Err(SetTokenError::Persist(_))));
    assert_eq!(tokens.or_default(AgentToken::Agent).reveal(), "configured");
}

#[test]
fn tokens_that_are_set_concurrently_are_all_kept() {
    for _ in 0..5 {
        let dir = tempfile::tempdir().unwrap();
        let tokens = &open(dir.path()).unwrap();
        let start = &Barrier::new(KINDS.len());

        thread::scope(|scope| {
            for (kind, name) in KINDS {
                scope.spawn(move || {
                    start.wait();
                    tokens.set(kind, name.into()).unwrap();
                });
            }
        });

        let restarted = open(dir.path()).unwrap();
        for (kind, name) in KINDS {
            assert_eq!(tokens.or_default(kind).reveal(), name);
            assert_eq!(restarted.or_default(kind).reveal(), name);
        }
    }
}
