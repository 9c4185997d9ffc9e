//! Processes the ACK or NACK in an xDS request.

use std::collections::HashSet;
use std::sync::Arc;

use super::{Held, PendingResponse, TypeState};
use crate::session::message::{Acknowledgement, Change, Nack, Request};
use crate::session::nack;
use crate::session::unsettled::EARLIER_RESOURCES;
use crate::set::{Name, ResourceType, is_users_secret};

impl TypeState {
    /// SotW: whether an xDS request has the nonce of a response before the last one. Such a request is ignored, because
    /// the client sends another one after it has received the last response.
    pub(in crate::session) fn is_stale(&self, nonce: &str) -> bool {
        let last = self.last_nonce.as_deref();
        !nonce.is_empty() && last.is_some_and(|last| last != nonce)
    }

    /// Records and returns the client's ACK or NACK of the pending response, if the request contains it. A request with
    /// any other nonce is neither. After a NACK, the resources that may be valid are retried with the next change;
    /// immediately if there has already been one, or if the response had several secrets.
    pub(in crate::session) fn take_acknowledgement(
        &mut self,
        of: ResourceType,
        request: &Request,
    ) -> Option<Acknowledgement> {
        let pending = *self.pending.take_if(|pending| pending.nonce == request.nonce)?;
        let nonce = pending.nonce.clone();
        let Some(mut error_detail) = request.error_detail.clone() else {
            self.ack(pending);
            return Some(Acknowledgement::Ack { of, nonce });
        };

        // The NACK is about the resources that its message names, or else about all of the response. Keep a bounded
        // report.
        let sent = || pending.items.iter().map(|(name, _)| name);
        let named_resources = nack::named_resources(&error_detail.message, sent());
        let mut names: Vec<Name> = if named_resources.is_empty() {
            sent().cloned().collect()
        } else {
            named_resources.iter().cloned().collect()
        };
        names.sort();
        names.truncate(nack::KEPT_NAMES);
        let kept = error_detail.message.floor_char_boundary(nack::KEPT_BYTES);
        error_detail.message.truncate(kept);

        // Envoy drops the secrets after an invalid one in a response, and has listeners that wait for them.
        let retries_at_once = of == ResourceType::Secret && pending.items.len() > 1;
        self.nack(of, pending, &named_resources, &error_detail.message.as_str().into());

        // To find the invalid resource, the others are sent again one by one. A full SotW response cannot be divided.
        let is_full_response = of.kind().wildcard && matches!(request.change, Change::Sotw { .. });
        self.isolate = retries_at_once || (named_resources.is_empty() && !is_full_response);
        if self.changed_since_sent || retries_at_once {
            self.retry_deferred();
        }
        Some(Acknowledgement::Nack(Nack { of, nonce, error_detail, names }))
    }

    /// Records that the client has applied all changes and removals of a response.
    fn ack(&mut self, pending: PendingResponse) {
        // A reconnected SotW client now has no unknown resources left from its earlier stream.
        self.resumed = false;
        self.unsettled.settle(EARLIER_RESOURCES);

        for (name, item) in pending.items {
            self.deferred.remove(&name);
            self.isolated.remove(&name);

            // A client that has unsubscribed meanwhile does not keep the resource. `resend` sends nothing: it only
            // marks the resource's changes as unsent.
            let is_subscribed = self.subscription.covers(&name);
            if is_subscribed {
                self.unsettled.ack(&name)
            } else {
                self.unsettled.resend(&name)
            }

            if item.as_ref().is_some_and(|resource| resource.is_first()) {
                // This was a preliminary version of the resource, so the final one is due now.
                self.dirty.insert(name.clone());
            }
            // Keep any other version in `rejected` despite the ACK: a full response may have repeated the version
            // before the rejected one.
            if item.as_ref().is_some_and(|resource| self.has_rejected(resource)) {
                self.rejected.remove(&name);
            }

            if is_subscribed && let Some(resource) = item {
                self.copies.insert(name, Held::Acked(resource));
            } else {
                self.copies.remove(&name);
            }
        }
    }

    /// Records a rejected response. Afterwards, the client has either the valid changes of the response or none of
    /// them. The server cannot tell which, except for resources that the client had before and those that the error
    /// message names.
    ///
    /// Also updates `unsettled`: the Raft indexes of the changes that the client lacks, which tell whether a write is
    /// enforced, pending or refused.
    fn nack(&mut self, of: ResourceType, pending: PendingResponse, named_resources: &HashSet<Name>, error: &Arc<str>) {
        let alone = pending.items.len() == 1;
        for (name, item) in pending.items {
            let is_named = named_resources.contains(&name);
            let is_secret = of == ResourceType::Secret;
            let is_certificate = is_secret && is_users_secret(&name);

            // A version that the client already had stays valid. Secrets are the exception, because the files that they
            // name can become unusable after the ACK.
            let had = item.as_ref().is_some_and(|resource| self.has(resource));
            let is_broken_secret = (is_secret && is_named) || (is_certificate && alone);
            if had && !is_broken_secret {
                self.unsettled.ack(&name);
                continue;
            }
            // A client that has unsubscribed does not keep the resource. `resend` only marks its changes as unsent.
            if !self.subscription.covers(&name) {
                self.unsettled.resend(&name);
                continue;
            }

            // Ignore the rejection of a resource that has changed since the rejected response: its new version is sent
            // anyway.
            let has_changed = self.dirty.contains(&name);
            if has_changed {
                self.unsettled.resend(&name)
            } else {
                self.unsettled.refuse(&name, error)
            }
            // A requested resource counts as changed at all earlier indexes. Narrow that span to its last index, or
            // drop it if the client had this version, so that a bad certificate does not hold up unrelated writes.
            if is_certificate {
                self.unsettled.narrow(&name, had);
            }

            // A resource that has surely caused the NACK is not sent again in this version. The others are retried
            // later.
            match item {
                Some(resource) if alone || is_named => {
                    // Such a client has also lost the version that it had accepted before.
                    if self.drops_former_versions {
                        self.copies.insert(name.clone(), Held::Unknown(Some(Arc::clone(&resource))));
                    }
                    if !has_changed {
                        self.rejected.insert(name, resource.version());
                    }
                }
                item => {
                    if !has_changed {
                        self.deferred.insert(name.clone());
                    }
                    self.copies.insert(name, Held::Unknown(item));
                }
            }
        }
    }
}
