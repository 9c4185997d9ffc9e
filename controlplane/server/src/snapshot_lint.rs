//! Lints the state in a snapshot file without an agent, so that a new version can check a cluster before the upgrade.

use std::collections::BTreeSet;
use std::io::Read;

use anyhow::bail;
use weft_host::SealKey;
use weft_mesh::{Mesh, Scope};
use weft_model::intention::DefaultPolicy;
use weft_model::names::SERVERS;
use weft_policy::lint::{self, Finding};
use weft_snapshot::archive;
use weft_state::{State, StateView};

/// The findings in a snapshot archive. `join_secrets` has one secret per line. Blocks.
///
/// # Errors
/// The archive is damaged, none of the secrets opens it, or a later version has written it.
pub fn findings(file: impl Read, join_secrets: &str) -> anyhow::Result<BTreeSet<Finding>> {
    let mut bytes = Vec::new();
    let unpacked = archive::unpack(file, &mut bytes, archive::STATE_MAX_BYTES)?;
    if unpacked.meta.sealed {
        let keys = snapshot_keys(join_secrets);
        let sealed = std::mem::take(&mut bytes);
        if keys.is_empty() {
            bail!("the snapshot is encrypted: give the cluster's join secret with --encrypt-file");
        }
        archive::open(sealed.as_slice(), &mut bytes, &keys, &unpacked.meta_bytes)?;
    }

    let state = State::decode(&bytes)?;
    let view = StateView::new(&state);
    let of_server = || Some(view.instances(&SERVERS.into()).first()?.node.value.datacenter.clone());
    let datacenter = view.federation().map(|federation| federation.own).or_else(of_server).unwrap_or_default();

    let mesh = Mesh::new(Scope {
        datacenter,
        default_policy: DefaultPolicy::default(),
        unsealer: None,
        dns_domains: Vec::new(),
    });
    Ok(lint::lint(&mesh, &view, &lint::OtherCatalogs::new(), &|_| true))
}

/// The keys of snapshots that these join secrets give, one per line.
pub(crate) fn snapshot_keys(join_secrets: &str) -> Vec<SealKey> {
    weft_settings::join_secret::lines(join_secrets)
        .filter_map(|(_, secret)| SealKey::of_join_secret(secret.as_bytes()))
        .collect()
}
