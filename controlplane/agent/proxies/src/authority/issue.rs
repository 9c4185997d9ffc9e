//! Issues one leaf: commits a record with its serial number first, then generates the key and signs the leaf.

use weft_ca::csr::{self, CheckedCsr, Grant};
use weft_ca::leaf::{LeafParams, Signer};
use weft_ca::seal::state::Decrypted;
use weft_ca::seal::{self, Keyring};
use weft_ca::{CaError, CaKey, config, intermediate, succession};
use weft_host::{AuthorityError, IssuedLeaf, now};
use weft_model::ca::{CaRoot, CaState, Leaf, PrivateKeyPem};
use weft_model::feature::REVOCABLE_LEAVES;
use weft_model::{Command, Datacenter, Reply, ServiceName};
use weft_names::SpiffeId;

use super::holder::LeafKey;
use super::leaves::Leaves;
use super::{current_ca, unavailable};

/// The SPIFFE ID of a service in this datacenter. An error if the service name is not valid in a SPIFFE ID.
pub(super) fn identity(ca: &CaState, datacenter: &Datacenter, service: &ServiceName) -> Result<SpiffeId, CaError> {
    Ok(SpiffeId::service(ca.trust_domain.parse()?, datacenter.to_string(), service.to_string())?)
}

/// The holder of a leaf's private key.
pub(super) enum KeyHolder {
    /// This agent generates the key and stores it with the leaf.
    Agent,
    /// The sender of this CSR holds the key. The leaf is stored without it.
    Requester(CheckedCsr),
}

/// Issues a new leaf. Its index is that of its record in the Raft log, so that it stays the same after a restart.
pub(super) async fn issue(leaves: &Leaves, key: &LeafKey, holder: KeyHolder) -> Result<IssuedLeaf, AuthorityError> {
    let Leaves { store, keys, datacenter, .. } = leaves;
    // Check the CA's signing key first, so that failed attempts use up no serial numbers.
    let ca = current_ca(store)?.value;
    open_root(&ca, keys).map_err(|error| unavailable(&error))?;
    let lifetime = weft_ca::config::settings(&ca.config).map_err(|error| unavailable(&error))?.leaf_cert_ttl.0;
    let until = (store.current().level() >= REVOCABLE_LEAVES).then(|| now().plus(lifetime));
    let command = Command::CaIssue { service: key.service.clone(), holder: key.holder, until };
    let (index, reply) = store.propose(command).await.map_err(|error| unavailable(&error))?;
    let Reply::Serial(serial_number) = reply else {
        return Err(AuthorityError::Unavailable("the servers returned no serial number".to_owned()));
    };
    let (ca, keys) = (current_ca(store)?.value, keys.clone());
    let (datacenter, key) = (datacenter.clone(), key.clone());
    let signing = weft_tasks::spawn_blocking(move || sign(&ca, &keys, &datacenter, &key, holder, serial_number));
    let leaf = signing.await.map_err(|error| unavailable(&error))?;
    let leaf = leaf.map_err(|error| unavailable(&error))?;
    Ok(IssuedLeaf { leaf: leaf.into(), index, create_index: index })
}

/// The active CA root with its decrypted private key.
fn open_root(ca: &CaState, keys: &Keyring) -> Result<Decrypted<CaRoot>, CaError> {
    if ca.config.is_vault() && !weft_ca::vault::can_sign(ca) {
        return Err(CaError::Internal("Vault has not signed its certificate yet: see the leader's log".to_owned()));
    }
    let active = ca.active_root().ok_or(CaError::NoActiveRoot)?;
    if intermediate::is_early(ca, now()) || succession::signs_until(active) < now() {
        return Err(CaError::RootNotValid { id: active.id.clone() });
    }
    Ok(seal::state::open_root(keys, active)?)
}

fn sign(
    ca: &CaState,
    keys: &Keyring,
    datacenter: &Datacenter,
    LeafKey { service, holder: accessor }: &LeafKey,
    holder: KeyHolder,
    serial_number: u64,
) -> Result<Leaf, CaError> {
    let settings = config::settings(&ca.config)?;
    let (request, key) = match holder {
        KeyHolder::Agent => {
            let grant = Grant::of(identity(ca, datacenter, service)?);
            let key = CaKey::generate(config::key_spec(&settings)?.for_leaf())?;
            (csr::check(&csr::create(&key, &grant)?, grant)?, key.private_pem().clone())
        }
        KeyHolder::Requester(request) => (request, PrivateKeyPem::default()),
    };
    let root = open_root(ca, keys)?;
    let signer = Signer::new(&root)?;
    let params = LeafParams {
        serial_number,
        now: now(),
        ttl: settings.leaf_cert_ttl.0,
        holder: accessor.map(weft_state::holders::holder_of),
    };
    Ok(signer.sign(&request, params)?.with_key(service.clone(), key))
}
