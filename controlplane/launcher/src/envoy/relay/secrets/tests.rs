use std::fs;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use weft_ca::root::{self, RootParams};
use weft_ca::{CaKey, KeySpec};
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::extension::tls::{CertificateValidationContext, secret};
use weft_proto::message;

use super::*;

const FIRST: &str = "ca-file:a";
const SECOND: &str = "ca-file:b";

/// A relay that has passed two secrets on to Envoy. Each has a file with its name.
struct Relay {
    secrets: Secrets,
    folder: TempDir,
    /// The resources that Envoy has got.
    initial: Vec<Resource>,
}

impl Relay {
    fn new() -> Self {
        let mut relay = Self { secrets: Secrets::default(), folder: TempDir::new().unwrap(), initial: Vec::new() };
        relay.write_new_root(FIRST);
        relay.write_new_root(SECOND);

        let response = message!(DeltaDiscoveryResponse {
            type_url: type_url().to_owned(),
            resources: vec![relay.resource(FIRST), relay.resource(SECOND)],
        });
        relay.initial = relay.secrets.rewrite_response(response).resources;
        relay
    }

    fn resource(&self, name: &str) -> Resource {
        let path = self.folder.path().join(name).display().to_string();
        let trusted_ca = Some(message!(DataSource { specifier: Some(Specifier::Filename(path)) }));
        let context = message!(CertificateValidationContext { trusted_ca });
        let secret = message!(Secret { name: name.to_owned(), r#type: Some(secret::Type::ValidationContext(context)) });
        message!(Resource { name: name.to_owned(), resource: Some(any(&secret)) })
    }

    /// Replaces the file by a rename, so that it differs from the last one even within a tick of the clock.
    fn write_new_root(&self, name: &str) {
        let params = RootParams {
            trust_domain: &"11111111-2222-3333-4444-555555555555.consul".parse().unwrap(),
            tag: "abcd1234",
            serial_number: 1,
            now: SystemTime::now().into(),
            ttl: Duration::from_secs(3600),
        };
        let root = root::generate(&params, &CaKey::generate(KeySpec::EcP256).unwrap()).unwrap();

        let new = self.folder.path().join("new");
        fs::write(&new, root.root_cert).unwrap();
        fs::rename(new, self.folder.path().join(name)).unwrap();
    }

    fn renew(&mut self, name: &str) -> DeltaDiscoveryResponse {
        self.write_new_root(name);
        let mut renewals = self.secrets.check_files();
        assert_eq!(renewals.len(), 1);
        renewals.remove(0)
    }

    /// Lets Envoy reject a renewal, and returns the rollback.
    fn reject(&mut self, renewal: &DeltaDiscoveryResponse) -> DeltaDiscoveryResponse {
        self.secrets.rewrite_request(message!(DeltaDiscoveryRequest {
            type_url: type_url().to_owned(),
            response_nonce: renewal.nonce.clone(),
            error_detail: Some(Status::default()),
        }));
        self.secrets.rollback(&renewal.nonce).unwrap()
    }
}

#[test]
fn a_new_stream_repeats_a_rollback() {
    let mut relay = Relay::new();
    let renewal = relay.renew(FIRST);

    let rollback = relay.reject(&renewal);

    assert_ne!(renewal.resources, relay.initial[..1]);
    assert_eq!(rollback.resources, relay.initial[..1]);
    assert_eq!(relay.secrets.begin_stream(), [rollback]);
}

#[test]
fn a_new_stream_finishes_an_unanswered_renewal_before_it_begins_another() {
    let mut relay = Relay::new();
    let unanswered = relay.renew(SECOND);
    relay.write_new_root(FIRST);

    assert_eq!(relay.secrets.begin_stream(), [unanswered]);
    assert_eq!(relay.secrets.check_files()[0].resources[0].name, FIRST);
}

#[test]
fn a_rollback_skips_a_renewal_that_envoy_has_never_answered() {
    let mut relay = Relay::new();
    relay.renew(FIRST);
    let second = relay.renew(FIRST);

    assert_eq!(relay.reject(&second).resources, relay.initial[..1]);
}
