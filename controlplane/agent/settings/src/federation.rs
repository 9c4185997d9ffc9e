//! The settings about other datacenters.

use std::path::Path;

use weft_model::{Datacenter, Faults};

use super::draft::Draft;
use super::{join, secret_file};
use crate::JoinToken;

/// How a server finds other datacenters, and which one is the primary.
#[derive(Clone, Debug, Default)]
pub struct FederationConfig {
    /// `primary_datacenter`, or the primary of the join token. After the first copy, the replicated state decides.
    pub primary: Option<Datacenter>,
    /// Servers of other datacenters to meet, as `HOST:PORT`.
    pub retry_join_wan: Vec<String>,
    /// Mesh gateways of the primary that pass connections on to its servers, as `HOST:PORT`.
    pub primary_gateways: Vec<String>,
    /// Whether other datacenters call the servers of this one through its mesh gateways.
    pub uses_gateways: bool,
    pub token: Option<JoinToken>,
    /// The stable addresses of this datacenter's servers, for the join tokens that it creates.
    pub join_addresses: Vec<String>,
    /// Whether answers about nodes and services of other datacenters have their WAN addresses.
    pub translates_addresses: bool,
    /// Whether an empty cluster waits for a snapshot, instead of creating a CA or joining a primary.
    pub awaits_restore: bool,
}

impl FederationConfig {
    /// The addresses in other datacenters that the configuration names.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        let of_token = self.token.iter().flat_map(|token| &token.addresses);
        self.retry_join_wan.iter().chain(&self.primary_gateways).chain(of_token)
    }
}

/// Resolves the federation settings of the datacenter `own`. The configuration or a join token names the primary.
pub(super) fn settings(draft: &mut Draft, own: &Datacenter, faults: &mut Faults) -> FederationConfig {
    let [retry_join_wan, primary_gateways] =
        [(join::WAN, &mut draft.retry_join_wan), (join::GATEWAYS, &mut draft.primary_gateways)].map(
            |(key, written)| {
                written.retain(|address| !address.trim().is_empty());
                join::servers(key, std::mem::take(written), &mut draft.notes, faults)
            },
        );

    // The state of a server that has run before, or the snapshot that it waits for, knows its primary, so the used token may be gone.
    let has_state =
        draft.await_restore == Some(true) || draft.data_dir.as_ref().is_some_and(|dir| dir.join("raft").exists());
    let is_optional = has_state && draft.primary_datacenter.is_some();
    let file = draft.primary_token_file.as_deref().filter(|file| !is_optional || file.exists());
    let token = file.and_then(|file| {
        read_token(file, own)
            .map_err(|fault| faults.say(format!("primary_token_file: {}: {fault}", file.display())))
            .ok()
    });

    let names = [("primary_datacenter", &draft.primary_datacenter), ("acl_datacenter", &draft.acl_datacenter)];
    let named = names.into_iter().find_map(|(key, name)| Some((key, name.as_deref().filter(|name| !name.is_empty())?)));
    let mut primary = token.as_ref().map(|token| token.primary.clone());
    if let Some((key, name)) = named {
        match (Datacenter::parse(name), &primary) {
            (Ok(name), Some(token_primary)) if name != *token_primary => {
                faults.say(format!(
                    "{key}: \"{name}\": the join token comes from {token_primary}: remove one of the two"
                ));
            }
            (Ok(name), _) => primary = Some(name),
            (Err(fault), _) => faults.say(format!("{key}: {fault}")),
        }
    }

    if !primary_gateways.is_empty() && primary.as_ref().map_or(!has_state, |primary| primary == own) {
        faults.say(
            "primary_gateways: only a secondary datacenter needs them: set primary_datacenter, or remove this key",
        );
    }

    FederationConfig {
        primary,
        retry_join_wan,
        primary_gateways,
        uses_gateways: draft.wan_federation_by_gateways,
        token,
        join_addresses: draft.join_addresses.clone(),
        translates_addresses: draft.translate_wan_addrs,
        awaits_restore: draft.await_restore == Some(true),
    }
}

fn read_token(file: &Path, own: &Datacenter) -> Result<JoinToken, String> {
    let token = JoinToken::decode(&secret_file::read(file)?).map_err(|error| error.to_string())?;
    if token.secondary == *own {
        Ok(token)
    } else {
        Err(format!("the token is for datacenter {}, but this one is {own}", token.secondary))
    }
}
