//! Issues one leaf: commits a record with its serial number first, then generates the key and signs the leaf.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use weft_ca::csr::{CheckedCsr, Grant};
use weft_ca::leaf::{LeafParams, Signer};
use weft_ca::seal::{self, Keyring};
use weft_ca::{CaError, CaKey, config, intermediate, succession};
use weft_host::{AuthorityError, IssuedLeaf, now};
use weft_model::ca::{CaSettings, CaState, Leaf, PrivateKeyPem};
use weft_model::feature::REVOCABLE_LEAVES;
use weft_model::{Command, Datacenter, Reply, ServiceName, Timestamp};
use weft_names::SpiffeId;

use super::holder::LeafKey;
use super::leaves::Leaves;
use super::{current_ca, unavailable};

/// The SPIFFE ID of a service in this datacenter. An error if the service name is not valid in a SPIFFE ID.
pub(super) fn identity(ca: &CaState, datacenter: &Datacenter, service: &ServiceName) -> Result<SpiffeId, CaError> {
    Ok(SpiffeId::service(ca.leaf_domain().parse()?, datacenter.to_string(), service.to_string())?)
}

/// The holder of a leaf's private key.
pub(super) enum KeyHolder {
    /// This agent generates the key and stores it with the leaf.
    Agent,
    /// The sender of this CSR holds the key. The leaf is stored without it.
    Requester(CheckedCsr),
}

/// What the Raft log has recorded about a leaf before it is signed.
struct Record {
    serial_number: u64,
    issued_at: Timestamp,
    lifetime: Duration,
}

/// Issues a new leaf. Its index is that of its record in the Raft log, so that it stays the same after a restart.
pub(super) async fn issue(leaves: &Leaves, key: &LeafKey, holder: KeyHolder) -> Result<IssuedLeaf, AuthorityError> {
    let Leaves { store, keys, datacenter, .. } = leaves;

    // Check the CA's signing key first, so that failed attempts use up no serial numbers.
    let current_signer = || leaves.signer.of(current_ca(store)?.value, keys).map_err(|error| unavailable(&error));
    let lifetime = current_signer()?.settings.leaf_cert_ttl.0;

    // The leaf gets the start and the lifetime of its record. Otherwise, a slow commit or a change of the CA's settings
    // would let it outlast the record.
    let issued_at = now();
    let until = (store.current().level() >= REVOCABLE_LEAVES).then(|| issued_at.plus(lifetime));
    let command = Command::CaIssue { service: key.service.clone(), holder: key.holder, until };
    let (index, reply) = store.propose(command).await.map_err(|error| unavailable(&error))?;
    let Reply::Serial(serial_number) = reply else {
        return Err(AuthorityError::Unavailable("the servers returned no serial number".to_owned()));
    };

    // The CA may have changed while the command was being committed.
    let signer = current_signer()?;
    let datacenter = datacenter.clone();
    let key = key.clone();
    let record = Record { serial_number, issued_at, lifetime };
    let signing = weft_tasks::spawn_blocking(move || sign(&signer, &datacenter, &key, holder, &record));
    let leaf = signing.await.map_err(|error| unavailable(&error))?;
    let leaf = leaf.map_err(|error| unavailable(&error))?;
    Ok(IssuedLeaf { leaf: leaf.into(), index, create_index: index })
}

/// The signer of the last leaf. Parsing its key and certificates takes longer than a signature.
#[derive(Default)]
pub(super) struct LastSigner(Mutex<Option<Arc<ParsedCa>>>);

struct ParsedCa {
    ca: Arc<CaState>,
    signer: Signer,
    settings: CaSettings,
    /// A time in which the active root can sign.
    valid: RangeInclusive<Timestamp>,
}

impl LastSigner {
    /// An error if the CA cannot sign now.
    fn of(&self, ca: Arc<CaState>, keys: &Keyring) -> Result<Arc<ParsedCa>, CaError> {
        if ca.config.is_vault() && !weft_ca::vault::can_sign(&ca) {
            return Err(CaError::Internal("Vault has not signed its certificate yet: see the leader's log".to_owned()));
        }
        let active = ca.active_root().ok_or(CaError::NoActiveRoot)?;
        let now = now();
        let known = self.0.lock().clone().filter(|last| Arc::ptr_eq(&last.ca, &ca) && last.valid.contains(&now));
        if known.is_none() && (intermediate::is_early(&ca, now) || succession::signs_until(active) < now) {
            return Err(CaError::RootNotValid { id: active.id.clone() });
        }
        // A reload may have removed the sealing key.
        let root = seal::state::open_root(keys, active)?;
        if let Some(known) = known {
            return Ok(known);
        }
        let signer = Signer::new(&root)?;
        let settings = config::settings(&ca.config)?;
        let parsed = ParsedCa { signer, settings, valid: now..=succession::signs_until(active), ca };
        Ok(Arc::clone(self.0.lock().insert(Arc::new(parsed))))
    }
}

fn sign(
    ParsedCa { ca, signer, settings, .. }: &ParsedCa,
    datacenter: &Datacenter,
    LeafKey { service, holder: accessor }: &LeafKey,
    holder: KeyHolder,
    record: &Record,
) -> Result<Leaf, CaError> {
    let (request, key) = match holder {
        KeyHolder::Agent => {
            let grant = Grant::of(identity(ca, datacenter, service)?);
            let key = CaKey::generate(config::key_spec(settings)?.for_leaf())?;
            (CheckedCsr::of_own_key(&key, grant), key.private_pem().clone())
        }
        KeyHolder::Requester(request) => (request, PrivateKeyPem::default()),
    };
    let params = LeafParams {
        serial_number: record.serial_number,
        now: record.issued_at,
        ttl: record.lifetime.min(settings.leaf_cert_ttl.0),
        holder: accessor.map(weft_state::holders::holder_of),
    };
    let leaf = signer.sign(&request, params)?.with_key(service.clone(), key);

    // A CSR gets its identity before it waits for the rate limit, and the trust domain may have changed since.
    if weft_names::spiffe::trust_domain_of(&leaf.service_uri) != Some(ca.leaf_domain()) {
        return Err(CaError::Internal("the trust domain has just changed: try again".to_owned()));
    }
    Ok(leaf)
}
