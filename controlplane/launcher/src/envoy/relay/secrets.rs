//! What the relay changes in the messages about secrets. Envoy gets the content of usable files instead of their names, and
//! the control plane gets a rejection (NACK) with the reason for a secret that cannot be used.

use std::collections::BTreeMap;

use weft_proto::Decode as _;
use weft_proto::envoy::discovery::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, Resource};
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::google::rpc::Status;
use weft_proto::{Any, any};
use weft_proxy_lite::{ReportedFaults, WatchedSecret};
use weft_xds::ads::placeholder;
use weft_xds::set::{ResourceType, is_users_secret};

/// The beginning of the nonce of a response that comes from the relay itself. The name of its secret follows.
const RENEWAL: &str = "renewal:";

#[derive(Default)]
pub(super) struct Secrets {
    watched: BTreeMap<String, Watched>,
    reported: ReportedFaults,
    /// Whether a fault may have changed since the last report.
    is_report_due: bool,
    /// The nonce of the response that Envoy has yet to answer, with the faults of its secrets.
    rejection: Option<(String, String)>,
}

struct Watched {
    secret: WatchedSecret,
    /// The resource as the control plane has sent it.
    sent: Resource,
    /// The secret with the last usable content of its files.
    content: Option<Any>,
    /// The content before the last renewal.
    former: Option<Any>,
    /// Whether Envoy has yet to answer a renewal.
    is_unanswered: bool,
    /// The error with which Envoy has rejected the last renewal.
    refusal: Option<String>,
}

impl Secrets {
    /// Begins a new stream, and returns the renewals that Envoy may lack.
    pub(super) fn begin(&mut self) -> Vec<DeltaDiscoveryResponse> {
        (self.reported, self.rejection) = Default::default();
        self.check();
        self.watched.values().filter(|it| it.is_unanswered).map(Watched::renewal).collect()
    }

    /// Checks all secrets, and returns the responses with new contents.
    pub(super) fn check(&mut self) -> Vec<DeltaDiscoveryResponse> {
        self.is_report_due = true;
        let renewal = |watched: &mut Watched| {
            watched.former = watched.content.replace(any(&watched.secret.check()?));
            (watched.is_unanswered, watched.refusal) = (true, None);
            Some(watched.renewal())
        };
        self.watched.values_mut().filter_map(renewal).collect()
    }

    /// The request that makes the control plane send the secrets again whose faults it does not know.
    pub(super) fn report(&mut self) -> Option<DeltaDiscoveryRequest> {
        std::mem::take(&mut self.is_report_due).then_some(())?;
        let faults = self.watched.iter().filter_map(|(name, it)| Some((name.clone(), it.fault()?.to_owned())));
        let mut names = self.reported.update(faults.collect());
        names.retain(|name| self.watched.contains_key(name));
        (!names.is_empty()).then(|| DeltaDiscoveryRequest {
            type_url: type_url().to_owned(),
            resource_names_subscribe: names,
            ..DeltaDiscoveryRequest::default()
        })
    }

    /// A request of Envoy as the control plane gets it. The control plane ignores the answers to renewals.
    pub(super) fn request(&mut self, mut request: DeltaDiscoveryRequest) -> DeltaDiscoveryRequest {
        if request.type_url != type_url() {
            return request;
        }
        for name in &request.resource_names_unsubscribe {
            self.watched.remove(name);
        }
        // After its restart, the relay needs the secrets that Envoy has.
        for (name, version) in &mut request.initial_resource_versions {
            if is_users_secret(name) && !self.watched.contains_key(name) {
                version.clear();
            }
        }
        if let Some(renewed) = request.response_nonce.strip_prefix(RENEWAL).and_then(|name| self.watched.get_mut(name))
        {
            renewed.answered(request.error_detail.take());
        }
        if let Some((_, message)) = self.rejection.take_if(|(nonce, _)| *nonce == request.response_nonce) {
            let code = tonic::Code::InvalidArgument.into();
            request.error_detail.get_or_insert(Status { code, message, ..Status::default() });
        }
        request
    }

    /// A response of the control plane as Envoy gets it.
    pub(super) fn response(&mut self, mut response: DeltaDiscoveryResponse) -> DeltaDiscoveryResponse {
        if response.type_url != type_url() {
            return response;
        }
        for name in &response.removed_resources {
            self.watched.remove(name);
        }
        let mut faults = Vec::new();
        for sent in std::mem::take(&mut response.resources) {
            let Some(watched) = self.watch(&sent) else {
                response.resources.push(sent);
                continue;
            };
            faults.extend(watched.fault().map(|fault| format!("{}: {fault}", sent.name)));
            match watched.for_envoy() {
                Some(resource) => response.resources.push(resource),
                // Envoy then stops waiting for the secret, keeps its former content, and uses the other certificates.
                None => response.removed_resources.push(sent.name),
            }
        }
        if !faults.is_empty() {
            (self.rejection, self.is_report_due) = (Some((response.nonce.clone(), faults.join("; "))), true);
        }
        response
    }

    fn watch(&mut self, sent: &Resource) -> Option<&Watched> {
        let known = self.watched.remove(&sent.name).filter(|known| known.sent == *sent);
        let watched = known.or_else(|| {
            let wire = sent.resource.as_ref().filter(|_| is_users_secret(&sent.name))?;
            let mut secret = WatchedSecret::of(&Secret::from_slice(&wire.value).ok()?)?;
            let content = secret.check().map(|content| any(&content));
            Some(Watched { secret, sent: sent.clone(), content, former: None, is_unanswered: false, refusal: None })
        })?;
        Some(self.watched.entry(sent.name.clone()).or_insert(watched))
    }
}

impl Watched {
    /// Envoy stores a secret that it rejects, which then spoils its listener. The report of the refusal makes the control
    /// plane send the secret again, and Envoy gets the former content with it.
    fn answered(&mut self, error: Option<Status>) {
        if let Some(error) = error.filter(|_| self.is_unanswered) {
            self.content = self.former.take().or_else(|| Some(any(&placeholder(&self.sent.resource.as_ref()?.value)?)));
            self.refusal = Some(error.message);
        }
        self.is_unanswered = false;
    }

    fn fault(&self) -> Option<&str> {
        self.secret.fault().or(self.refusal.as_deref())
    }

    /// `None`: the files have not been usable yet.
    fn for_envoy(&self) -> Option<Resource> {
        let content = if self.secret.has_files() { self.content.clone() } else { self.sent.resource.clone() };
        Some(Resource { resource: Some(content?), ..self.sent.clone() })
    }

    fn renewal(&self) -> DeltaDiscoveryResponse {
        DeltaDiscoveryResponse {
            type_url: type_url().to_owned(),
            nonce: format!("{RENEWAL}{}", self.sent.name),
            resources: self.for_envoy().into_iter().collect(),
            ..DeltaDiscoveryResponse::default()
        }
    }
}

fn type_url() -> &'static str {
    ResourceType::Secret.kind().type_url
}
