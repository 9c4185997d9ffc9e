//! Keys, without the sessions that lock them.

use std::collections::BTreeSet;

use weft_model::names::namespace::DEFAULT;
use weft_model::{Command, KvOp};

use super::packed::Packed;
use super::{Import, document, records};
use crate::consul::report::Treatment::{Changed, LeftOut};

const KEY: &str = "key";

impl Import<'_> {
    pub(super) fn keys(&mut self) {
        let mut deleting = BTreeSet::new();
        for session in self.records.take(records::SESSION) {
            self.note(LeftOut, "session", "", "clients create new sessions");
            if session.text("Behavior") == "delete" {
                deleting.insert(session.text("ID"));
            }
        }
        for record in self.records.take(records::KEY) {
            let name = document::full_name(&record, "Key");
            let session = record.text("Session");
            if !session.is_empty() && deleting.contains(&session) {
                self.note(LeftOut, KEY, &name, "the key ends with its session");
                continue;
            }
            let result = set(&record).and_then(|op| self.apply(Command::Kv(op)));
            if self.report(KEY, &name, result) && !session.is_empty() {
                self.note(Changed, KEY, &name, "the lock is released");
            }
        }
    }
}

fn set(record: &Packed) -> Result<KvOp, String> {
    // Under any other name, the tokens of `default` could read the key.
    if document::namespace(record)? != DEFAULT {
        return Err(
            "keys have no namespaces in weft: export them from Consul, and import them below a prefix".to_owned()
        );
    }
    let key = document::text(record.get("Key")).map_err(|why| format!("Key: {why}"))?;
    if key.is_empty() {
        return Err("Key: is empty".to_owned());
    }
    let value @ (Packed::Nil | Packed::Bytes(_)) = record.get("Value") else {
        return Err("Value: expected bytes".to_owned());
    };
    Ok(KvOp { flags: record.number("Flags"), ..KvOp::set(key, value.bytes().to_vec()) })
}
