//! Stores the state of the certificate authority, which is replaced as a whole, and counts certificate serial numbers.

use weft_model::ca::CaState;
use weft_model::catalog::Indexed;
use weft_model::{ApplyError, Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn ca_update(&mut self, expected_modify_index: u64, ca: &CaState) -> Result<Reply, ApplyError> {
        let former = self.state.ca.as_ref();
        if former.map_or(0, |former| former.modify_index) != expected_modify_index {
            return Err(ApplyError::Stale);
        }
        // A datacenter that becomes a secondary takes the trust domain of its primary.
        let of_primary = self.state.federation.primary_roots.as_ref().map(|roots| &roots.trust_domain);
        let is_joining = of_primary == Some(&ca.trust_domain);
        if let Some(former) = former.filter(|former| former.value.trust_domain != ca.trust_domain && !is_joining) {
            return Err(ApplyError::Refused(format!(
                "the trust domain cannot be changed from {} to {}",
                former.value.trust_domain, ca.trust_domain
            )));
        }
        // New root certificates get their serial numbers from the same counter as leaf certificates.
        let highest = ca.roots.iter().map(|root| root.serial_number).max().unwrap_or(0);
        self.state.serial = self.state.serial.max(highest);
        self.state.ca = Some(Indexed::written(ca.clone(), former, self.index));
        self.touch(Topic::Ca);
        Ok(Reply::Done)
    }

    /// Reserves the next serial number for a leaf certificate.
    pub(super) fn ca_issue(&mut self) -> Result<Reply, ApplyError> {
        if self.state.ca.as_ref().and_then(|ca| ca.value.active_root()).is_none() {
            return Err(ApplyError::Refused(
                "CA is uninitialized and unable to sign certificates yet: no root certificate".into(),
            ));
        }
        self.state.serial += 1;
        Ok(Reply::Serial(self.state.serial))
    }
}
