//! Turns a change of a config entry or registration into a command. A change of an entry is tried on a candidate state
//! first, so that no command is printed that the servers would refuse.

use serde_json::{Value, json};
use weft_mesh::restrictions;
use weft_model::acl::AccessLevel;
use weft_model::catalog::is_same_setting;
use weft_model::config_entry::{ConfigEntry, Kind};
use weft_model::txn::{ConfigOp, MARK, TxnOp};
use weft_model::{NodeName, ServiceName};
use weft_state::history::{Setting, Subject};
use weft_state::wire::service::agent_service_value;
use weft_state::{Instance, State};

use super::{Case, kubernetes};
use crate::diagnosis::report::Step;
use crate::patch::{Patch, digest};

/// A document with settings.
#[derive(Clone, Copy)]
pub(super) enum Document<'a> {
    Entry(Kind, &'a ServiceName),
    Registration(&'a Instance),
}

/// A field that is set.
pub(super) struct Field<'a> {
    pub(super) document: Document<'a>,
    pub(super) pointer: String,
    pub(super) value: Value,
}

/// One word for a POSIX shell.
#[must_use]
pub fn quoted(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./:=,@".contains(letter));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

impl Step {
    /// Adds a command that fixes the cause, and the node on which it must run.
    pub(super) fn run(mut self, node: Option<&NodeName>, command: String) -> Self {
        self.commands.push(command);
        Self { node: node.cloned(), ..self }
    }

    /// Appends a sentence to the advice.
    pub(super) fn advising(self, more: &str) -> Self {
        let advice = format!("{} {more}", self.advice.unwrap_or_default());
        Self { advice: Some(advice.trim().to_owned()), ..self }
    }
}

impl std::fmt::Display for Field<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} = {} in ", &self.pointer[1..], self.value)?;
        match self.document {
            Document::Entry(kind, name) => write!(f, "{} {name}", kind.as_str()),
            Document::Registration(instance) => write!(f, "the registration of {}", instance.service.value.id),
        }
    }
}

impl Case<'_> {
    /// The JSON of a document; `null` if the reader may not read it.
    pub(super) fn read(&self, document: Document<'_>) -> Value {
        match document {
            Document::Entry(kind, name) if self.reads_entry(kind, name) => {
                let stored = self.view.config_entry(kind, name.as_str());
                stored.map_or_else(|| json!({"Kind": kind.as_str(), "Name": name}), self.shown)
            }
            Document::Registration(instance) if self.sees(instance) => {
                agent_service_value(&instance.service.value).unwrap_or_default()
            }
            Document::Entry(..) | Document::Registration(_) => Value::Null,
        }
    }

    pub(super) fn reads_entry(&self, kind: Kind, name: &ServiceName) -> bool {
        kind.permission(name.as_str(), AccessLevel::Read).is_none_or(|need| (self.allows)(&need))
    }

    /// The field at a pointer whose keys may have any spelling.
    pub(super) fn field<'a>(&self, document: Document<'a>, pointer: &str) -> Option<Field<'a>> {
        let whole = self.read(document);
        let mut spelt = String::new();
        let mut value = &whole;

        for key in pointer.split('/').skip(1) {
            let (key, inner) = match value.as_object() {
                Some(fields) => {
                    let (name, inner) = fields.iter().find(|(name, _)| is_same_setting(name, key))?;
                    (name.as_str(), inner)
                }
                None => (key, value.get(key.parse::<usize>().ok()?)?),
            };
            spelt = format!("{spelt}/{key}");
            value = inner;
        }

        (!value.is_null() && value != "").then(|| Field { document, pointer: spelt, value: value.clone() })
    }

    /// The last other value of a field of an entry; `null` if it was not set. `None` if the history has none.
    pub(super) fn former(&self, field: &Field<'_>) -> Option<Value> {
        let Document::Entry(kind, name) = field.document else { return None };
        let subject = Subject::Entry(kind, name.to_string());
        let value = |setting: &Setting| {
            let Setting::Entry(entry) = setting else { return None };
            (self.shown)(entry.clone()).pointer(&field.pointer).cloned()
        };

        let state = self.view.state();
        let before = state.as_of(state.last_change(&subject, value)?.index - 1)?;
        Some(before.setting(&subject).as_ref().and_then(value).unwrap_or_default())
    }

    /// The state after a patch of an entry, or why it would be refused.
    pub(super) fn tried(&self, document: Document<'_>, patch: &Patch) -> Result<State, String> {
        let patched = patch.apply(&self.read(document), &[]).map_err(|error| error.to_string())?;
        let entry = ConfigEntry::decode(patched).map_err(|error| error.to_string())?;
        entry.validate().and_then(|()| restrictions::check_entry(&entry)).map_err(|faults| faults.to_string())?;

        let write = TxnOp::Config(ConfigOp::Set { entry: Box::new(entry), cas: None });
        // Hide the error itself, because it can name services that the reader may not read.
        self.view
            .state()
            .with_copied(&[write], self.seen.now)
            .map_err(|_| "other config entries contradict it".to_owned())
    }

    /// Adds to a diagnosis step the shell command with which the user can apply `patch`, or advice if no command would
    /// work. Nothing is written here.
    pub(super) fn with_fix(&self, step: Step, document: Document<'_>, patch: &Patch) -> Step {
        let current = self.read(document);
        if current.is_null() {
            return step;
        }
        // Narrow a change of the defaults for all upstreams to an override for the called service.
        let patch = &self.for_this_upstream(&current, patch).unwrap_or_else(|| patch.clone());

        // A document that another system manages must be changed there.
        match current["Meta"]["external-source"].as_str() {
            Some("kubernetes") => return kubernetes::fixed(self, step, document, &current, patch),
            Some(owner) => {
                let edits = edits(patch);
                return step.advising(&format!("Make the change in {owner}, which would overwrite it here: {edits}"));
            }
            // A new entry for a service that runs in pods belongs in Kubernetes too.
            None if current["ModifyIndex"].is_null() && kubernetes::namespace_of(self, document).is_some() => {
                return kubernetes::fixed(self, step, document, &current, patch);
            }
            None => {}
        }

        let edits = format!("{} --if-match {}", edits(patch), digest(&current));
        match document {
            Document::Registration(Instance { node, service, .. }) => {
                let node = &node.value.name;
                let id = self.argument("id", service.value.id.as_str());
                let command = format!("weft services patch --node {} {id} {edits}", quoted(node.as_str()));
                step.advising("If the service comes from a file, change that too.").run(Some(node), command)
            }
            Document::Entry(kind, name) => {
                // Try the patch on a copy of the state: the result may be invalid, or break an invariant.
                if let Some(why) = self.objection(document, patch) {
                    return step.advising(&format!("But the servers would refuse that: {why}"));
                }
                self.with_entry_command(step, kind, name, &current, &edits)
            }
        }
    }

    /// Adds the `weft config patch` command that makes `edits` to the entry whose JSON is `current`.
    fn with_entry_command(&self, step: Step, kind: Kind, name: &ServiceName, current: &Value, edits: &str) -> Step {
        let create = if current["ModifyIndex"].is_null() { " --create" } else { "" };
        let kind = kind.as_str();
        let name = self.argument("name", name.as_str());
        let primary = self.in_primary();
        let step = step.run(None, format!("weft config patch --kind {kind} {name}{create} {edits}{primary} --wait"));

        let comes_from_file = current["Meta"][MARK].is_string();
        if comes_from_file {
            step.advising("Change its file too, or the next \"weft apply\" reverts it.")
        } else {
            step
        }
    }

    /// Why the servers would refuse a patch: the result is invalid, or breaks an invariant.
    pub(super) fn objection(&self, document: Document<'_>, patch: &Patch) -> Option<String> {
        let after = match self.tried(document, patch) {
            Ok(after) => after,
            Err(why) => return Some(why),
        };

        let refusals =
            crate::invariants::refusals(self.view.state(), &after, self.mesh.scope().default_policy, self.allows);
        refusals.into_iter().next().map(|(_, why)| why)
    }

    /// The flags for a full name or ID, whatever namespace the shell has set.
    pub(super) fn argument(&self, flag: &str, full: &str) -> String {
        if !self.view.state().uses_namespaces() {
            return format!("--{flag} {}", quoted(full));
        }
        let (namespace, local) = weft_names::namespace::split(full);
        format!("--namespace {} --{flag} {}", quoted(namespace), quoted(local))
    }

    /// The flag for a write of policy in a federation.
    pub(super) fn in_primary(&self) -> String {
        let state = self.view.state();
        match state.place() {
            Some(place) if !state.other_members().is_empty() => {
                format!(" --datacenter {}", quoted(place.primary.as_str()))
            }
            _ => String::new(),
        }
    }

    /// Like [`Self::with_fix`], with a new value for a field; `null` removes it.
    pub(super) fn changed(&self, step: Step, field: &Field<'_>, value: Value) -> Step {
        self.with_fix(step, field.document, &field.patch(value))
    }

    /// Turns a change of `UpstreamConfig.Defaults`, which all upstreams have, into an override for the called service.
    ///
    /// `None` if the patch sets nothing, or sets any field outside these defaults.
    fn for_this_upstream(&self, current: &Value, patch: &Patch) -> Option<Patch> {
        if patch.set.is_empty() {
            return None;
        }

        // Start from the existing override for the service, or from an empty one.
        let config = &current["UpstreamConfig"];
        let to = self.question.to;
        let position = config["Overrides"]
            .as_array()
            .and_then(|overrides| overrides.iter().position(|upstream| upstream["Name"] == to.as_str()));
        let mut overriding = match position {
            Some(at) => config["Overrides"][at].clone(),
            None => json!({ "Name": super::caller::reference(self, to) }),
        };

        for (pointer, value) in &patch.set {
            let path = Vec::from_iter(pointer.strip_prefix("/UpstreamConfig/Defaults/")?.split('/'));
            // An override replaces a whole block, such as `Limits`, so copy the block's other fields first.
            let block = path[0];
            if overriding[block].is_null() {
                overriding[block] = config["Defaults"][block].clone();
            }

            let mut field = &mut overriding;
            for key in path {
                field = &mut field[key];
            }
            *field = value.clone();
        }

        Some(match position {
            Some(at) => Patch::set(format!("/UpstreamConfig/Overrides/{at}"), overriding),
            None => Patch::insert("/UpstreamConfig/Overrides/-", overriding),
        })
    }
}

impl Field<'_> {
    pub(super) fn patch(&self, value: Value) -> Patch {
        if value.is_null() { Patch::remove(&self.pointer) } else { Patch::set(&self.pointer, value) }
    }
}

/// A patch as command-line flags. A string loses its JSON quotes if neither the shell nor the parser needs them.
fn edits(patch: &Patch) -> String {
    let assignment = |flag: &str, (pointer, value): &(String, Value)| {
        let bare = value.as_str().filter(|text| quoted(text) == *text && serde_json::from_str::<Value>(text).is_err());
        format!("--{flag} {}", quoted(&format!("{pointer}={}", bare.map_or_else(|| value.to_string(), str::to_owned))))
    };

    let set = patch.set.iter().map(|edit| assignment("set", edit));
    let insert = patch.insert.iter().map(|edit| assignment("insert", edit));
    let remove = patch.remove.iter().map(|pointer| format!("--remove {}", quoted(pointer)));
    set.chain(insert).chain(remove).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_stay_texts() {
        let printed = ["http", "80", "a'$(b)\n"].map(|text| edits(&Patch::set("/A", text)));
        assert_eq!(printed, ["--set /A=http", r#"--set '/A="80"'"#, r#"--set '/A="a'\''$(b)\n"'"#]);
    }
}
