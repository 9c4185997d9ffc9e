//! Keeps the allowed callers of a TCP service in resources of their own, so that a new caller closes no connection. The name
//! of the filter chain changes with each revocation, and Envoy then closes the connections.

use weft_mesh::Mesh;
use weft_mesh::authz::Authorization;
use weft_mesh::plan::Inbound;
use weft_mesh::settings::Settings;
use weft_model::discovery_chain::digest;
use weft_proto::envoy::core::{ExtensionConfigSource, TypedExtensionConfig};
use weft_proto::envoy::listener::filter::ConfigType;
use weft_proto::envoy::listener::{Filter, FilterChain};
use weft_proto::message;
use weft_state::StateView;

use super::common::ads;
use super::filter::rbac;
use super::{secret, tls};
use crate::set::Resource;

/// Moves the allowed callers out of a TCP filter chain, so that allowing another one closes no connection. Returns
/// their resources: a secret for the TLS handshake, and the settings of the RBAC filter. If the result is empty, the
/// chain is unchanged and keeps its callers inline. No other chain of the proxy has the same `key`.
pub(super) fn separate(
    mesh: &Mesh,
    view: &StateView<'_>,
    chain: &mut FilterChain,
    key: &str,
    inbound: &Inbound,
    authorization: &Authorization,
    settings: &Settings,
) -> Vec<Resource> {
    let is_exported = !authorization.peer_domains.is_empty();
    if !inbound.has_separate_callers || (is_exported && authorization.revoked.is_empty()) {
        return Vec::new();
    }
    let trust = mesh.trust(view);
    // A revocation is a write that may have denied a previously allowed caller. `revoked` is the log index of the last
    // one, and `inbound.cut` that of the last command to close the service's connections.
    let Some(revoked) = view.last_revocation(&inbound.service) else { return Vec::new() };
    let Some(trust) = &trust.value else { return Vec::new() };

    // Exports and peerings also decide about the callers of an exported service, and record no revocation. So its callers
    // stay in the chain's TLS settings. Only the rules move, so that further revoked certificates close no connection.
    if is_exported {
        let name = format!("callers:{key}@{}", revoked.max(inbound.cut));
        return vec![separate_rules(chain, name, inbound, authorization)];
    }

    // The name of the chain changes with each revocation, which closes its connections. A new default policy in the
    // state is recorded as one, but a new one in the server's configuration is not.
    let configured = if view.default_policy().is_none() { authorization.listed.as_str() } else { "" };
    let domain = view.draining_domain().unwrap_or(&trust.domain);
    chain.name = format!("{key}@{}-{}", revoked.max(inbound.cut), digest(&format!("{configured} {domain}")));

    // A new chain waits for a secret of its own. With the former one, it could admit the denied caller, and keep the connection.
    let secret_name = format!("callers:{}", chain.name);
    chain.transport_socket = Some(tls::downstream_with(&settings.incoming, inbound, Vec::new(), &secret_name));
    let callers = secret::roots_for(secret_name, &trust.roots_pem, tls::callers(inbound, authorization));
    vec![callers, separate_rules(chain, format!("callers:{key}"), inbound, authorization)]
}

/// Replaces the inline RBAC filter by a reference to a resource of its own, and returns that.
fn separate_rules(chain: &mut FilterChain, name: String, inbound: &Inbound, authorization: &Authorization) -> Resource {
    let rules = rbac::network(authorization, inbound.form, inbound.revoked_search);
    let type_urls = vec![rules.type_url.clone()];
    let source = message!(ExtensionConfigSource { config_source: Some(ads()), type_urls });
    if let Some(filter) = chain.filters.iter_mut().find(|filter| filter.name == rbac::NETWORK) {
        *filter = message!(Filter { name: name.clone(), config_type: Some(ConfigType::ConfigDiscovery(source)) });
    }
    Resource::of(&message!(TypedExtensionConfig { name, typed_config: Some(rules) }))
}
