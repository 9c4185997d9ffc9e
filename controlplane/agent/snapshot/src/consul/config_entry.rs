//! Config entries. They are written in one transaction, so the order of their dependencies does not matter.

use std::collections::BTreeMap;

use serde_json::Value;
use weft_host::documents::certificates::check_certificate;
use weft_mesh::gateway::BOUND;
use weft_mesh::{restrictions, settings_without_effect};
use weft_model::config_entry::{ConfigEntry, InlineCertificate, Kind, Mesh};
use weft_model::names::{WILDCARD, namespace};
use weft_model::{Command, ConfigOp, Reply, TxnOp};
use weft_state::StateView;

use super::document::{self, Document};
use super::packed::Packed;
use super::{Import, intention, records};
use crate::consul::report::Treatment::{Changed, LeftOut, Lost, Taken};

impl Import<'_> {
    /// Imports the config entries and the legacy intentions, and reports those that cannot be converted.
    pub(super) fn config_entries(&mut self) -> Result<(), String> {
        let mut documents = BTreeMap::new();
        for record in self.records.take(records::CONFIG_ENTRY) {
            // Without its kind and name, nothing could replace the intentions of an entry.
            let (kind, entry) = unpack(&record).map_err(|why| format!("cannot read a config entry: {why}"))?;
            let name = document::full_name(&entry, "Name");
            if kind == BOUND {
                self.note(LeftOut, &kind, &name, "weft computes the entry");
            } else if let Err(reason) = document::namespace(&entry) {
                self.note(Lost, &kind, &name, &reason);
            } else {
                self.has_namespaces |= !namespace::is_default(&entry.text("Namespace"));
                documents.insert((kind, name), with_namespace(&entry));
            }
        }

        for (name, document) in self.legacy_intentions() {
            let twice = "the snapshot has these intentions in two forms: let Consul finish its upgrade to 1.9";
            let place = documents.entry((Kind::ServiceIntentions.as_str().to_owned(), name));
            place.and_modify(|other| *other = Err(twice.to_owned())).or_insert(document);
        }

        let mut entries = Vec::new();
        for ((kind, name), document) in documents {
            match document.and_then(|document| decode(&kind, document)) {
                Ok(entry) => entries.push(entry),
                Err(reason) => self.lose_entry(&kind, &name, &reason)?,
            }
        }

        self.write_entries(entries)?;
        self.keep_defaults()
    }

    /// Turns `ConsulDefaults` on. The key in `Meta` keeps it on when a client of Consul reads the entry and writes it back.
    fn keep_defaults(&mut self) -> Result<(), String> {
        let mut mesh = Mesh { consul_defaults: true, ..StateView::new(&self.state).mesh().unwrap_or_default() };
        mesh.meta.insert("weft.ConsulDefaults".to_owned(), "true".to_owned());
        let reason = "the entry gets ConsulDefaults, which later writes of it have to keep";
        self.note(Changed, Kind::Mesh.as_str(), "", reason);
        self.apply(Command::ConfigUpsert { entry: Box::new(mesh.into()), cas: None }).map(drop)
    }

    /// Repeats the transaction without the entries that it refuses, which others may have needed.
    fn write_entries(&mut self, mut entries: Vec<ConfigEntry>) -> Result<(), String> {
        // The first entry of a discovery chain gets the chain's error, so the defaults of the service come last.
        let routing = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];
        entries
            .sort_by_cached_key(|entry| routing.iter().position(|kind| *kind == entry.kind()).unwrap_or(routing.len()));

        let set = |entry: &ConfigEntry| TxnOp::Config(ConfigOp::Set { entry: Box::new(entry.clone()), cas: None });
        while let Reply::Txn(Err(errors)) = self.apply(Command::Txn(entries.iter().map(set).collect()))? {
            let refused: BTreeMap<_, _> = errors.into_iter().map(|error| (error.op, error.what)).collect();
            for (position, entry) in std::mem::take(&mut entries).into_iter().enumerate() {
                match refused.get(&position) {
                    Some(reason) => self.lose_entry(entry.kind().as_str(), entry.name(), reason)?,
                    None => entries.push(entry),
                }
            }
        }

        for entry in &entries {
            self.note(Taken, entry.kind().as_str(), "", "");
            self.note_wider_denials(entry);
            for notice in settings_without_effect(entry) {
                self.note(Changed, entry.kind().as_str(), entry.name(), &notice.reason);
            }
        }
        Ok(())
    }

    fn lose_entry(&mut self, kind: &str, name: &str, reason: &str) -> Result<(), String> {
        self.note(Lost, kind, name, reason);
        if kind == Kind::ServiceIntentions.as_str() { self.deny_all_callers(name) } else { Ok(()) }
    }
}

/// The kind and the entry of a record: a string that contains the kind and a request with the entry.
fn unpack(record: &Packed) -> Result<(String, Packed), String> {
    let mut content = record.bytes();
    let kind = document::text(&Packed::read(&mut content)?)?.to_owned();
    let Packed::Map(request) = Packed::read(&mut content)? else { return Err("expected a map".to_owned()) };
    let (_, entry) = request.into_iter().find(|(key, _)| key.bytes() == b"Entry").ok_or("Entry is missing")?;
    // `proxy-defaults` is encoded once more.
    let entry = if let Packed::Bytes(bytes) = &entry { Packed::read(&mut bytes.as_slice())? } else { entry };
    Ok((kind, entry))
}

fn with_namespace(entry: &Packed) -> Result<Document, String> {
    let (own, mut document) = document::in_namespace(entry)?;
    document.extend((own != namespace::DEFAULT).then(|| ("Namespace".to_owned(), own.into())));
    // As in Consul, a source in the entry for all namespaces is in `default` unless it names another one.
    if own == WILDCARD {
        let sources = document.get_mut("Sources").and_then(Value::as_array_mut).into_iter().flatten();
        for source in sources.filter_map(Value::as_object_mut) {
            source.entry("Namespace").or_insert(namespace::DEFAULT.into());
        }
    }
    Ok(document)
}

fn decode(kind: &str, mut document: Document) -> Result<ConfigEntry, String> {
    document.insert("Kind".to_owned(), kind.into());
    if kind == Kind::ProxyDefaults.as_str() {
        // Consul's copy of `Config.protocol`.
        document.remove("Protocol");
    }
    intention::keep_legacy_fields(&mut document);
    let entry = ConfigEntry::decode(document.into()).map_err(|error| error.faults().to_string())?;
    entry.validate().and_then(|()| restrictions::check_entry(&entry)).map_err(|faults| faults.to_string())?;
    if let Some(certificate) = entry.document::<InlineCertificate>() {
        check_certificate(certificate).map_err(|error| error.to_string())?;
    }
    Ok(entry)
}
