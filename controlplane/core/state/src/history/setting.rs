//! The subjects of the history, their values without secrets, and the differences between two states.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use weft_model::ca::{CaConfig, CaState};
use weft_model::catalog::Indexed;
use weft_model::config_entry::{ConfigEntry, InlineCertificate, Kind};
use weft_model::feature::{ROOT_REVISIONS, SEALED_ENTRIES};
use weft_model::intention::DefaultPolicy;
use weft_model::{Timestamp, Topic};

use crate::diff::differences;
use crate::state::State;

/// The beginning of the digest that replaces the private key of an inline certificate.
const DIGEST: &str = "sha256:";

/// The settings of the CA that the history keeps, in lower case and without underscores. Others may be secret.
const PUBLIC_CA_SETTINGS: [&str; 10] = [
    "leafcertttl",
    "intermediatecertttl",
    "rootcertttl",
    "privatekeytype",
    "privatekeybits",
    "csrmaxpersecond",
    "csrmaxconcurrent",
    "rootcert",
    "address",
    "rootpkipath",
];

/// An object whose changes the history records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    Entry(Kind, String),
    DefaultPolicy,
    CaConfig,
    /// The root that signs, or that is staged to sign next.
    CaRoot,
}

/// The value of a [`Subject`], without private keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Setting {
    Entry(Indexed<ConfigEntry>),
    DefaultPolicy(Indexed<DefaultPolicy>),
    CaConfig(CaConfig),
    CaRoot { id: String, name: String, not_after: Timestamp },
}

/// A subject that differs between two states. `None` means that the subject does not exist.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub subject: Subject,
    pub before: Option<Setting>,
    pub after: Option<Setting>,
}

impl Subject {
    /// The topic of exactly this subject.
    #[must_use]
    pub fn topic(&self) -> Topic {
        match self {
            Self::Entry(kind, name) => Topic::ConfigEntry(*kind, name.clone()),
            Self::DefaultPolicy => Topic::DefaultPolicy,
            Self::CaConfig | Self::CaRoot => Topic::Ca,
        }
    }

    /// The kind and the name in the API. Subjects that are no config entries have no name.
    #[must_use]
    pub fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Self::Entry(kind, name) => (kind.as_str(), name),
            Self::DefaultPolicy => ("default-policy", ""),
            Self::CaConfig => ("ca-config", ""),
            Self::CaRoot => ("ca-root", ""),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind_and_name() {
            (kind, "") => f.write_str(kind),
            (kind, name) => write!(f, "{kind}/{name}"),
        }
    }
}

impl Setting {
    /// The index for a compare-and-set write; 0 for the settings of the CA, which have no such write.
    #[must_use]
    pub fn modify_index(&self) -> u64 {
        match self {
            Self::Entry(entry) => entry.modify_index,
            Self::DefaultPolicy(policy) => policy.modify_index,
            Self::CaConfig(_) | Self::CaRoot { .. } => 0,
        }
    }

    /// The create index of an entry for which it has an effect.
    #[must_use]
    pub fn age(&self) -> Option<u64> {
        let Self::Entry(entry) = self else { return None };
        entry.value.kind().is_ordered_by_age().then_some(entry.create_index)
    }
}

impl Difference {
    /// Whether more than the indexes differ.
    pub(super) fn changes_value(&self) -> bool {
        !is_same(self.before.as_ref(), self.after.as_ref())
    }

    /// Whether a route of a gateway has been created or deleted, or has another place among the routes.
    pub(super) fn changes_age(&self) -> bool {
        self.before.as_ref().and_then(Setting::age) != self.after.as_ref().and_then(Setting::age)
    }
}

/// Whether two values of a subject are equal apart from their indexes.
pub(super) fn is_same(one: Option<&Setting>, other: Option<&Setting>) -> bool {
    match (one, other) {
        (Some(Setting::Entry(one)), Some(Setting::Entry(other))) => one.value == other.value,
        (Some(Setting::DefaultPolicy(one)), Some(Setting::DefaultPolicy(other))) => one.value == other.value,
        _ => one == other,
    }
}

impl State {
    /// The value of a subject; `None` if it does not exist.
    #[must_use]
    pub fn setting(&self, subject: &Subject) -> Option<Setting> {
        match subject {
            Subject::Entry(kind, name) => {
                Some(Setting::Entry(self.without_key(self.config.get(&(*kind, name.clone()))?)))
            }
            Subject::DefaultPolicy => self.default_policy.clone().map(Setting::DefaultPolicy),
            Subject::CaConfig => self.ca.as_ref().map(|ca| Setting::CaConfig(public(&ca.value.config))),
            Subject::CaRoot => {
                let root = self.ca.as_ref()?.value.newest_root()?;
                Some(Setting::CaRoot { id: root.id.clone(), name: root.name.clone(), not_after: root.not_after })
            }
        }
    }

    /// A config entry in which a digest has replaced the private key, if it has one.
    pub(crate) fn without_key(&self, stored: &Indexed<ConfigEntry>) -> Indexed<ConfigEntry> {
        let Some(certificate) = stored.value.document::<InlineCertificate>() else { return stored.clone() };
        let private_key = self.key_digest(certificate).as_str().into();
        Indexed { value: Arc::new(InlineCertificate { private_key, ..certificate.clone() }.into()), ..*stored }
    }

    /// The digest of a certificate's private key: the same for the key in clear text, for its sealed forms, and for a
    /// digest that has replaced the key.
    #[must_use]
    pub fn key_digest(&self, certificate: &InlineCertificate) -> String {
        let key = certificate.private_key.reveal();
        // A valid key has several lines, whatever text precedes its PEM block.
        if key.starts_with(DIGEST) && !key.contains('\n') {
            return key.to_owned();
        }
        // A secondary can copy a sealed key while it still has older servers, which hash the stored text.
        if let Some((_, digest)) = certificate.sealed_key()
            && self.level >= SEALED_ENTRIES
        {
            return digest.to_owned();
        }
        Sha256::digest(key).iter().fold(DIGEST.to_owned(), |text, byte| text + &format!("{byte:02x}"))
    }

    /// The subjects whose values or [ages](Setting::age) differ from those in the state `older`, sorted.
    #[must_use]
    pub fn differences(&self, older: &Self) -> Vec<Difference> {
        self.differences_with_indexes(older).filter(|change| change.changes_value() || change.changes_age()).collect()
    }

    /// As [`State::differences`], and the subjects of which only the indexes differ.
    pub(super) fn differences_with_indexes<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = Difference> + 'a {
        let entries = differences(&older.config, &self.config).map(|(key, ..)| Subject::Entry(key.0, key.1.clone()));

        // The creation of the CA is no change of its settings.
        let ca = (older.ca.is_some() && self.ca.is_some()).then_some(Subject::CaConfig);
        let has_root = |state: &Self| state.level >= ROOT_REVISIONS && state.setting(&Subject::CaRoot).is_some();
        let root = (has_root(older) && has_root(self)).then_some(Subject::CaRoot);

        let subjects = entries.chain([Subject::DefaultPolicy]).chain(ca).chain(root);
        let both = |subject| Difference { before: older.setting(&subject), after: self.setting(&subject), subject };
        subjects.map(both).filter(|difference| difference.before != difference.after)
    }

    /// Gives a subject a former value, or removes it if `before` is `None`. Unlike a write, this validates nothing and
    /// touches no topic.
    pub(super) fn put_back(&mut self, subject: &Subject, before: Option<&Setting>) {
        match (subject, before) {
            (_, Some(Setting::Entry(entry))) => {
                self.config.insert((entry.value.kind(), entry.value.name().to_owned()), entry.clone());
            }
            (_, Some(Setting::DefaultPolicy(policy))) => self.default_policy = Some(policy.clone()),
            (_, Some(Setting::CaConfig(config))) => {
                if let Some(ca) = &mut self.ca {
                    ca.value = Arc::new(CaState { config: config.clone(), ..(*ca.value).clone() });
                }
            }
            // The history keeps no certificates, so only the description of the root changes.
            (_, Some(Setting::CaRoot { id, name, not_after })) => {
                let Some(ca) = self.ca.as_mut().map(|ca| Arc::make_mut(&mut ca.value)) else { return };
                if let Some(position) = ca.roots.iter().position(|root| Some(root) == ca.newest_root()) {
                    let root = &mut ca.roots[position];
                    root.id = id.clone();
                    root.name = name.clone();
                    root.not_after = *not_after;
                }
            }

            (Subject::Entry(kind, name), None) => drop(self.config.remove(&(*kind, name.clone()))),
            (Subject::DefaultPolicy, None) => self.default_policy = None,
            (Subject::CaConfig | Subject::CaRoot, None) => {}
        }

        if let Subject::Entry(kind, name) = subject {
            self.index_entry(*kind, name);
        }
    }
}

fn public(config: &CaConfig) -> CaConfig {
    let mut config = config.clone();
    config.config.retain(|name, _| PUBLIC_CA_SETTINGS.contains(&name.to_ascii_lowercase().replace('_', "").as_str()));
    config
}
