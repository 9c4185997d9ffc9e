//! Rewrites the xDS messages about secrets. Envoy gets the content of usable files instead of their names, and
//! the control plane gets a rejection (NACK) with the reason for a secret that cannot be used.

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

use std::collections::BTreeMap;

use weft_proto::Decode as _;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Resource};
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::google::rpc::Status;
use weft_proto::message;
use weft_proto::{Any, any};
use weft_proxy_lite::{ReportedFaults, WatchedSecret};
use weft_xds::ads::placeholder;
use weft_xds::set::{ResourceType, is_users_secret};

/// A renewal is a response that the relay itself sends when files have changed. Its nonce is this prefix and the secret's name.
const RENEWAL: &str = "renewal:";

#[derive(Default)]
pub(super) struct Secrets {
    watched: BTreeMap<String, Watched>,
    reported: ReportedFaults,
    /// Whether a fault may have changed since the last report.
    is_report_due: bool,
    rejection: Option<PendingRejection>,
}

/// A response with unusable secrets that Envoy has yet to answer. The relay turns Envoy's ACK of it into a NACK.
struct PendingRejection {
    nonce: String,
    message: String,
}

/// A secret that a user has configured, and that the relay checks periodically.
struct Watched {
    secret: WatchedSecret,
    /// The resource as the control plane has sent it.
    sent: Resource,
    /// The secret with the last usable content of its files.
    content: Option<Any>,
    /// The content that Envoy had accepted before the last renewal.
    previous_content: Option<Any>,
    /// Whether Envoy has yet to answer a renewal.
    is_unanswered: bool,
    /// The error with which Envoy has rejected the last renewal.
    refusal: Option<String>,
}

impl Secrets {
    /// Begins a new stream, and returns the rollbacks and renewals that Envoy may lack.
    pub(super) fn begin_stream(&mut self) -> Vec<DeltaDiscoveryResponse> {
        self.reported = ReportedFaults::default();
        self.rejection = None;

        let rolled_back = self.watched.values().filter(|watched| watched.refusal.is_some());
        let unanswered = self.watched.values().filter(|watched| watched.is_unanswered);
        rolled_back.chain(unanswered).map(Watched::renewal).collect()
    }

    /// Checks all secrets, and returns a renewal for each one whose files have a new, usable content.
    pub(super) fn check_files(&mut self) -> Vec<DeltaDiscoveryResponse> {
        self.is_report_due = true;

        let mut renewals = Vec::new();
        for watched in self.watched.values_mut() {
            let Some(content) = watched.secret.check() else { continue };

            // Envoy may have rejected a renewal that it has not answered, so a rollback must not return to that one.
            let replaced = watched.content.replace(any(&content));
            if !watched.is_unanswered {
                watched.previous_content = replaced;
            }

            watched.is_unanswered = true;
            watched.refusal = None;
            renewals.push(watched.renewal());
        }
        renewals
    }

    /// The response that brings the previous content back, if Envoy has rejected the renewal with this nonce.
    pub(super) fn rollback(&self, nonce: &str) -> Option<DeltaDiscoveryResponse> {
        let watched = self.watched.get(nonce.strip_prefix(RENEWAL)?)?;
        watched.refusal.is_some().then(|| watched.renewal())
    }

    /// Subscribes again to the secrets whose fault has changed. xDS can report a fault only in the answer to a response, and
    /// this request makes the control plane send one.
    pub(super) fn report_changed_faults(&mut self) -> Option<DeltaDiscoveryRequest> {
        if !self.is_report_due {
            return None;
        }
        self.is_report_due = false;

        let faults =
            self.watched.iter().filter_map(|(name, watched)| Some((name.clone(), watched.fault()?.to_owned())));
        let mut changed = self.reported.update(faults.collect());
        changed.retain(|name| self.watched.contains_key(name));
        if changed.is_empty() {
            return None;
        }

        Some(message!(DeltaDiscoveryRequest { type_url: type_url().to_owned(), resource_names_subscribe: changed }))
    }

    /// Prepares a request of Envoy for the control plane. Only requests about secrets change.
    pub(super) fn rewrite_request(&mut self, mut request: DeltaDiscoveryRequest) -> DeltaDiscoveryRequest {
        if request.type_url != type_url() {
            return request;
        }
        for name in &request.resource_names_unsubscribe {
            self.watched.remove(name);
        }

        // A restarted relay does not know the secrets that Envoy already has. Without a version, they are sent again.
        for (name, version) in &mut request.initial_resource_versions {
            if is_users_secret(name) && !self.watched.contains_key(name) {
                version.clear();
            }
        }

        // A renewal is a response that the relay itself has sent after files changed, so Envoy's ACK or NACK is meant
        // for the relay. It is forwarded without its error, and the control plane ignores its nonce.
        if let Some(name) = request.response_nonce.strip_prefix(RENEWAL)
            && let Some(watched) = self.watched.get_mut(name)
        {
            watched.note_answer(request.error_detail.take());
        }

        // Envoy has not seen the unusable secrets of the response that it answers, so the relay rejects them in its place.
        if let Some(rejection) = self.rejection.take_if(|rejection| rejection.nonce == request.response_nonce) {
            let code = tonic::Code::InvalidArgument.into();
            request.error_detail.get_or_insert(message!(Status { code, message: rejection.message }));
        }
        request
    }

    /// Prepares a response of the control plane for Envoy: secrets that name files get the content of these files. If a
    /// secret is unusable, `rewrite_request` later turns Envoy's ACK of this response into a NACK.
    pub(super) fn rewrite_response(&mut self, mut response: DeltaDiscoveryResponse) -> DeltaDiscoveryResponse {
        if response.type_url != type_url() {
            return response;
        }
        for name in &response.removed_resources {
            self.watched.remove(name);
        }

        let mut faults = Vec::new();
        for resource in std::mem::take(&mut response.resources) {
            let Some(watched) = self.watch(&resource) else {
                response.resources.push(resource);
                continue;
            };

            if let Some(fault) = watched.fault() {
                faults.push(format!("{}: {fault}", resource.name));
            }
            match watched.for_envoy() {
                Some(with_content) => response.resources.push(with_content),
                // The files have never been usable. A removal makes Envoy stop waiting for the secret, keep any content
                // that it has, and use the other certificates.
                None => response.removed_resources.push(resource.name),
            }
        }

        if !faults.is_empty() {
            self.rejection = Some(PendingRejection { nonce: response.nonce.clone(), message: faults.join("; ") });
            self.is_report_due = true;
        }
        response
    }

    /// Starts watching a secret, or continues to if it is unchanged. `None` if it is not of a kind that needs watching.
    fn watch(&mut self, sent: &Resource) -> Option<&Watched> {
        let watched = match self.watched.remove(&sent.name) {
            Some(known) if known.sent == *sent => known,
            _ => Watched::new(sent)?,
        };
        Some(self.watched.entry(sent.name.clone()).or_insert(watched))
    }
}

impl Watched {
    /// Decodes a user's secret and checks it for the first time. `None` for other secrets.
    fn new(sent: &Resource) -> Option<Self> {
        if !is_users_secret(&sent.name) {
            return None;
        }

        let decoded = Secret::from_slice(&sent.resource.as_ref()?.value).ok()?;
        let mut secret = WatchedSecret::of(&decoded)?;
        let content = secret.check().map(|content| any(&content));
        Some(Self { secret, sent: sent.clone(), content, previous_content: None, is_unanswered: false, refusal: None })
    }

    /// Notes Envoy's answer to a renewal, and rolls the content back if Envoy has rejected it.
    fn note_answer(&mut self, error: Option<Status>) {
        if self.is_unanswered
            && let Some(error) = error
        {
            self.content = self.previous_content.take().or_else(|| self.placeholder());
            self.refusal = Some(error.message);
        }
        self.is_unanswered = false;
    }

    /// The content to roll back to if there is no previous one.
    fn placeholder(&self) -> Option<Any> {
        let encoded = &self.sent.resource.as_ref()?.value;
        Some(any(&placeholder(encoded)?))
    }

    fn fault(&self) -> Option<&str> {
        self.secret.fault().or(self.refusal.as_deref())
    }

    /// The resource that Envoy gets. `None` if its files have never been usable.
    fn for_envoy(&self) -> Option<Resource> {
        let content = if self.secret.has_files() { self.content.clone() } else { self.sent.resource.clone() };
        Some(message!(Resource { resource: Some(content?), ..self.sent.clone() }))
    }

    fn renewal(&self) -> DeltaDiscoveryResponse {
        message!(DeltaDiscoveryResponse {
            type_url: type_url().to_owned(),
            nonce: format!("{RENEWAL}{}", self.sent.name),
            resources: self.for_envoy().into_iter().collect(),
        })
    }
}

fn type_url() -> &'static str {
    ResourceType::Secret.kind().type_url
}
