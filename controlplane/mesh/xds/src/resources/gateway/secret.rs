//! Builds the SDS secrets of gateways. Envoy reads the files of a secret again when another file is moved to their path.

use weft_mesh::Mesh;
use weft_mesh::plan::{GatewaySecret, SecretSource};
use weft_model::ca::Leaf;
use weft_model::config_entry::{InlineCertificate, Kind};
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier::{self, Filename, InlineString};
use weft_proto::envoy::extension::tls::{CertificateValidationContext, Secret, TlsCertificate, secret};
use weft_proto::message;
use weft_state::StateView;

use crate::set::Resource;

/// The secret with a leaf from the mesh's CA.
pub(in crate::resources) fn leaf(name: String, leaf: &Leaf) -> Resource {
    let content = certificate(InlineString(leaf.cert_pem.clone()), InlineString(leaf.private_key_pem.0.clone()));
    Resource::of(&message!(Secret { name, r#type: Some(content) }))
}

/// The secret with a certificate of the user; `None` if its config entry does not exist or cannot be opened.
pub(super) fn build(mesh: &Mesh, view: &StateView<'_>, spec: &GatewaySecret) -> Option<Resource> {
    let content = match &spec.source {
        SecretSource::Inline(name) => {
            let entry = view.config_entry(Kind::InlineCertificate, name)?;
            let inline = entry.value.document::<InlineCertificate>()?;
            let key = mesh.private_key(inline).ok()?;
            certificate(InlineString(inline.certificate.clone()), InlineString(key.reveal().to_owned()))
        }
        SecretSource::Files { certificate: chain, key } => certificate(Filename(chain.clone()), Filename(key.clone())),
        SecretSource::CaFile(path) => secret::Type::ValidationContext(message!(CertificateValidationContext {
            trusted_ca: Some(source(Filename(path.clone()))),
        })),
    };
    Some(Resource::of(&message!(Secret { name: spec.name.clone(), r#type: Some(content) })))
}

fn certificate(chain: Specifier, key: Specifier) -> secret::Type {
    let certificate_chain = Some(source(chain));
    let private_key = Some(source(key));
    secret::Type::TlsCertificate(message!(TlsCertificate { certificate_chain, private_key }))
}

fn source(specifier: Specifier) -> DataSource {
    message!(DataSource { specifier: Some(specifier) })
}
