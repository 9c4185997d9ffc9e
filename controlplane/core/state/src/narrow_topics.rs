//! Topics that stand for a part of a stored row, so that thousands of proxies are not compiled again for another part.
//!
//! Their indexes are not encoded, because older servers must get the same bytes. A decoded state has those of the rows.

use imbl::OrdMap;
use serde_json::Value;
use weft_model::Topic;
use weft_model::config_entry::{AccessLogs, Kind, PROXY_DEFAULTS_NAME};
use weft_names::Domains;

use crate::{Changes, State, StateView};

/// The log index of the last change of each such topic. It does not count when states are compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct NarrowTopics(pub(crate) OrdMap<Topic, u64>);

impl PartialEq for NarrowTopics {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The fields of `proxy-defaults` that listeners are built from, besides the effective configuration of their proxy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListenerDefaults {
    pub access_logs: Option<AccessLogs>,
    pub envoy_extensions: Vec<Value>,
}

/// The topic that changes whenever this one does; `None` if it is not a narrow topic.
pub(crate) fn wider(topic: &Topic) -> Option<Topic> {
    if matches!(topic, Topic::TrustDomain) {
        Some(Topic::Ca)
    } else if matches!(topic, Topic::ListenerDefaults) {
        Some(Topic::ConfigEntry(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME.to_owned()))
    } else {
        None
    }
}

impl State {
    /// Gives the narrow topics the indexes of their rows.
    pub(crate) fn derive_narrow_topics(&mut self) {
        let topics = [Topic::TrustDomain, Topic::ListenerDefaults];
        let index = |topic: &Topic| wider(topic).map_or(0, |wider| self.touched_at(&wider));
        let indexes = topics.into_iter().map(|topic| (topic.clone(), index(&topic)));
        self.narrow = NarrowTopics(indexes.filter(|(_, index)| *index > 0).collect());
    }

    /// Adds the narrow topics that differ from the state `before` to the changes of a log entry.
    pub(crate) fn record_narrow_topics(&mut self, before: &Self, changed: &mut Changes) {
        if changed.0.contains(&Topic::Everything) {
            return self.derive_narrow_topics();
        }
        let old = StateView::new(before);
        let new = StateView::new(self);
        let mut found = Vec::new();
        for topic in &changed.0 {
            if matches!(topic, Topic::Ca)
                && (old.trust_domains(), old.refused_domain()) != (new.trust_domains(), new.refused_domain())
            {
                found.push(Topic::TrustDomain);
            } else if let Topic::ConfigEntry(Kind::ProxyDefaults, _) = topic {
                found.extend((old.listener_defaults() != new.listener_defaults()).then_some(Topic::ListenerDefaults));
            }
        }
        for topic in found {
            self.narrow.0.insert(topic.clone(), self.index);
            changed.0.insert(topic);
        }
    }
}

impl<'a> StateView<'a> {
    /// The trust domain of the mesh; `None` while there is no root certificate.
    #[must_use]
    pub fn trust_domain(&self) -> Option<&'a str> {
        self.note(Topic::TrustDomain);
        let ca = &self.state().ca.as_ref()?.value;
        let has_root = ca.roots.iter().any(|root| !root.root_cert.trim().is_empty());
        Some(ca.trust_domain.as_str()).filter(|domain| has_root && !domain.is_empty())
    }

    /// The trust domains whose identities are those of this mesh: two while it changes its trust domain.
    #[must_use]
    pub fn trust_domains(&self) -> Option<Domains<'a>> {
        let current = self.trust_domain()?;
        let retirement = self.state().ca.as_ref()?.value.retirement.as_ref();
        Some(Domains { current, alias: retirement.and_then(|retirement| retirement.alias()) })
    }

    /// The previous trust domain, for as long as its connections may stay open.
    #[must_use]
    pub fn draining_domain(&self) -> Option<&'a str> {
        self.trust_domains()?.alias?;
        Some(&self.state().ca.as_ref()?.value.domain_change()?.from)
    }

    /// The trust domain that this mesh has just given up, and of which connections may still be open.
    #[must_use]
    pub fn refused_domain(&self) -> Option<&'a str> {
        self.note(Topic::TrustDomain);
        self.state().ca.as_ref()?.value.retirement.as_ref()?.refused_domain()
    }

    /// See [`ListenerDefaults`].
    #[must_use]
    pub fn listener_defaults(&self) -> ListenerDefaults {
        self.note(Topic::ListenerDefaults);
        let all = StateView::new(self.state()).proxy_defaults().unwrap_or_default();
        ListenerDefaults { access_logs: all.access_logs, envoy_extensions: all.envoy_extensions }
    }
}
