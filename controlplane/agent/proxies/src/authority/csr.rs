//! Issues leaf certificates to requesters that hold their own private keys. The same rules apply as for leaves that
//! this agent manages. The agent tracks when such a leaf is due for renewal, but stores neither its key nor the
//! certificate.

use std::ops::Range;
use std::sync::{Arc, Weak};

use weft_ca::cert::CertificateInfo;
use weft_ca::csr::{self, Grant};
use weft_ca::renewal::Schedule;
use weft_host::{AuthorityError, now};
use weft_model::ca::{Leaf, PrivateKeyPem};
use weft_model::revocation::Holder;
use weft_model::{ServiceName, Timestamp};
use weft_state::{State, StateView, Subscription};

use super::issue::{KeyHolder, identity, issue};
use super::leaf_renewal::{due, watch_roots};
use super::leaves::Leaves;
use super::{LocalAuthority, current_ca};

/// The last line of a certificate in PEM.
const END: &str = "-----END CERTIFICATE-----";

/// The response to a CSR.
pub(crate) struct CsrResponse {
    /// The new leaf with its intermediates, in PEM. `None`: the requester's current leaf is still valid.
    pub(crate) chain: Option<String>,
    /// The validity of the leaf that the requester has from now on.
    pub(crate) validity: Range<Timestamp>,
    pub(crate) root_id: String,
    schedule: Schedule,
    leaves: Weak<Leaves>,
    roots: Subscription,
    _counted: Arc<()>,
}

impl LocalAuthority {
    /// Signs a service's leaf certificate for the key in the CSR `request`, after waiting for the CA's rate limit.
    /// Signs nothing if the proxy's existing PEM chain, `current`, can stay in use. `token` is not authorized here: it
    /// only identifies the leaf's holder, for revocation.
    ///
    /// # Errors
    /// The CSR is invalid, or the CA cannot sign at the moment.
    pub(crate) async fn sign_csr(
        &self,
        service: &ServiceName,
        token: &weft_model::secret::Secret,
        request: &str,
        current: &str,
    ) -> Result<CsrResponse, AuthorityError> {
        let leaves = &self.leaves;
        let key = self.key(service.clone(), token);
        let roots = watch_roots(&leaves.store);
        let answer = |chain, leaf: &Leaf, schedule| CsrResponse {
            chain,
            validity: leaf.valid_after..leaf.valid_before,
            root_id: leaf.root_id.clone(),
            schedule,
            leaves: Arc::downgrade(leaves),
            roots,
            _counted: Arc::clone(&leaves.requested),
        };

        // The identity comes from the service. Only the public key is taken from the CSR.
        let ca = current_ca(&leaves.store)?.value;
        let invalid = |error: String| AuthorityError::Invalid(error);
        let identity = identity(&ca, &leaves.datacenter, service).map_err(|error| invalid(error.to_string()))?;
        let uri = identity.to_string();
        let checked = csr::check_key(request, Grant::of(identity));
        let checked = checked.map_err(|fault| invalid(format!("invalid CSR: {fault}")))?;

        // The proxy keeps a valid leaf until its renewal is due. The answer then has no chain.
        if let Some(leaf) = reusable_leaf(current, &uri, key.holder, &leaves.store.current(), now()) {
            let schedule = Schedule::of(&leaf, rand::random());
            if !schedule.is_due(now()) {
                return Ok(answer(None, &leaf, schedule));
            }
        }

        let log_delay =
            || tracing::debug!(%service, "a proxy's certificate is delayed by CSRMaxPerSecond or CSRMaxConcurrent");
        let _permit = leaves.rate_limiter.acquire(|| Some(leaves.csr_limit()), log_delay).await;
        let holder = KeyHolder::Requester(checked);
        let issued = issue(leaves, &key, holder).await?;
        Ok(answer(Some(issued.leaf.cert_pem.clone()), &issued.leaf, Schedule::of(&issued.leaf, rand::random())))
    }
}

impl CsrResponse {
    /// Waits until the leaf certificate that was issued for a CSR should be replaced.
    pub(crate) async fn due(&mut self) {
        drop(due(&mut self.schedule, &self.leaves, &mut self.roots).await);
    }
}

/// Returns the metadata of the first certificate in `chain`, if it has the SPIFFE ID `uri`, is valid, and was signed by
/// the active root. If leaves are revocable, `holder` is the accessor ID of the requesting ACL token, and the
/// certificate's subject must identify that token.
fn reusable_leaf(chain: &str, uri: &str, holder: Option<uuid::Uuid>, state: &State, now: Timestamp) -> Option<Leaf> {
    let end = chain.find(END)? + END.len();
    let info = CertificateInfo::from_pem(chain.get(..end)?).ok()?;
    let ca = StateView::untracked(state).ca()?.value;
    let root = ca.active_root()?;

    let is_in_subject = |holder: String| info.subject.windows(holder.len()).any(|part| part == holder.as_bytes());
    // With revocation turned off again, no holder is expected, but earlier revocations still apply.
    let parts = info.subject.windows(weft_names::holder::LENGTH);
    let mut named = parts.filter_map(|part| Holder::parse(std::str::from_utf8(part).ok()?));
    let is_revoked = holder.is_none() && named.any(|named| state.is_revoked(named));
    let is_reusable = info.uris == [uri]
        && !is_revoked
        && holder.map(weft_state::holders::holder_text).is_none_or(is_in_subject)
        && info.is_valid_at(now)
        && info.is_issued_by(&CertificateInfo::from_pem(&root.root_cert).ok()?);
    if !is_reusable {
        return None;
    }

    Some(Leaf {
        serial_number: info.serial_number,
        cert_pem: String::new(),
        private_key_pem: PrivateKeyPem::default(),
        service: ServiceName::default(),
        service_uri: uri.to_owned(),
        valid_after: info.not_before,
        valid_before: info.not_after,
        root_id: root.id.clone(),
    })
}
