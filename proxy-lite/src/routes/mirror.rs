//! The mirrors of a route: clusters that get copies of its requests.

use std::sync::Arc;

use weft_proto::envoy::mutation_rules::header_mutation::Action;
use weft_proto::envoy::route::route_action::RequestMirrorPolicy;

use super::forward::ClusterNames;
use super::header_changes::HeaderChanges;
use super::redirect::split_port;
use super::rewrite::visible;
use crate::decode::Fault;
use crate::decode::refuse::refuse;
use crate::matcher::Fraction;

#[derive(Clone, Debug)]
pub(crate) struct Mirror {
    /// The index of the cluster in [`Routes::clusters`](super::Routes::clusters).
    pub(crate) cluster: usize,
    /// The share of the requests that are copied; `None`: all.
    pub(crate) share: Option<Fraction>,
    pub(crate) host: MirrorHost,
    pub(crate) changes: Option<Arc<HeaderChanges>>,
}

/// The host of mirrored requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MirrorHost {
    Same,
    /// The name of the host gets the suffix `-shadow`, as in Envoy.
    Suffixed,
    Fixed(String),
}

impl Mirror {
    /// Converts Envoy's `RequestMirrorPolicy` message, and registers its cluster in `names`.
    pub(super) fn read(wire: &RequestMirrorPolicy, names: &mut ClusterNames) -> Result<Self, Fault> {
        refuse!(wire, cluster_header);

        let mut added = Vec::new();
        let mut removed = Vec::new();
        for mutation in &wire.request_headers_mutations {
            match &mutation.action {
                Some(Action::Append(header)) => added.push(header.clone()),
                Some(Action::Remove(name)) => removed.push(name.clone()),
                Some(_) | None => {
                    return Err("a type of request_headers_mutations is not supported".to_owned());
                }
            }
        }

        // A host with anything but visible ASCII characters is ignored with a warning.
        let host = match visible("host_rewrite_literal", &wire.host_rewrite_literal) {
            Some(host) if !host.is_empty() => MirrorHost::Fixed(host),
            _ if wire.disable_shadow_host_suffix_append => MirrorHost::Same,
            _ => MirrorHost::Suffixed,
        };

        Ok(Self {
            cluster: names.index(&wire.cluster),
            share: wire.runtime_fraction.as_ref().map(Fraction::read_default).transpose()?,
            host,
            changes: HeaderChanges::read(&added, &removed)?,
        })
    }

    /// The host of the copy of a request to `host`.
    pub(crate) fn host(&self, host: &str) -> String {
        match &self.host {
            MirrorHost::Same => host.to_owned(),
            MirrorHost::Fixed(host) => host.clone(),
            MirrorHost::Suffixed => match split_port(host) {
                Some((name, port)) => format!("{name}-shadow:{port}"),
                None => format!("{host}-shadow"),
            },
        }
    }
}
