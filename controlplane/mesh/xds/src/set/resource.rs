//! An xDS resource: its name, its version, which is a hash of the encoded message, and the message, encoded once.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest, Sha256};
use weft_proto::envoy::cluster::Cluster;
use weft_proto::envoy::core::TypedExtensionConfig;
use weft_proto::envoy::endpoint::ClusterLoadAssignment;
use weft_proto::envoy::extension::tls::Secret;
use weft_proto::envoy::listener::Listener;
use weft_proto::envoy::route::RouteConfiguration;
use weft_proto::envoy::runtime::Runtime;

use super::{Body, Ref, ResourceType};
use crate::wire;

/// The name of an xDS resource, unique within its type.
pub type Name = Arc<str>;

/// The version of an xDS resource. The same content has the same version on every server and after every restart, so
/// that a proxy that connects to another server receives only changes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Version(u64);

impl Version {
    /// The version of an xDS resource, computed from its encoded message.
    pub fn of(bytes: &[u8]) -> Self {
        Self(truncated_sha256(&[bytes]))
    }

    /// The version of a resource set after adding a resource. The order of additions does not matter.
    pub(crate) fn plus(self, resource: &Resource) -> Self {
        Self(self.0.wrapping_add(resource.fingerprint))
    }

    /// The version of a resource set after removing a resource.
    pub(crate) fn minus(self, resource: &Resource) -> Self {
        Self(self.0.wrapping_sub(resource.fingerprint))
    }

    /// Parses a resource version from an xDS request; `None` for a version that this control plane did not create.
    pub fn parse(text: &str) -> Option<Self> {
        let ours = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        ours.then(|| u64::from_str_radix(text, 16).ok()).flatten().map(Self)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// The error if bytes do not contain a message of the given resource type.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode the resource as {of:?}: {source}")]
pub struct Undecodable {
    of: ResourceType,
    source: prost::DecodeError,
}

/// An xDS resource, encoded once for all streams: `delta` contains `any`, which contains `body`, in one shared buffer.
#[derive(Clone)]
pub struct Resource {
    of: ResourceType,
    name: Name,
    version: Version,
    /// A hash of the resource's name and version. The version of a resource set is the sum of these hashes.
    fingerprint: u64,
    refs: Box<[Ref]>,
    /// The version that a client gets first if it has none.
    first: Option<Arc<Self>>,
    /// Whether this is such a first version of another resource.
    is_first: bool,
    pub(crate) delta: Bytes,
    pub(crate) any: Bytes,
    body: Bytes,
}

impl Resource {
    /// Encodes a message as an xDS resource. Equal messages have equal bytes, independent of the order of their maps.
    pub fn of<M: Body>(message: &M) -> Self {
        let body = weft_proto::stable::encode(message);
        Self::assemble(M::TYPE, message.resource_name(), &body, message.references())
    }

    /// Creates an xDS resource from an encoded message, and keeps its bytes unchanged.
    pub fn decode(of: ResourceType, body: &[u8]) -> Result<Self, Undecodable> {
        let decoded = match of {
            ResourceType::Runtime => Self::decode_as::<Runtime>(body),
            ResourceType::Secret => Self::decode_as::<Secret>(body),
            ResourceType::Cluster => Self::decode_as::<Cluster>(body),
            ResourceType::ClusterLoadAssignment => Self::decode_as::<ClusterLoadAssignment>(body),
            ResourceType::Listener => Self::decode_as::<Listener>(body),
            ResourceType::RouteConfiguration => Self::decode_as::<RouteConfiguration>(body),
            ResourceType::ExtensionConfig => Self::decode_as::<TypedExtensionConfig>(body),
        };
        decoded.map_err(|source| Undecodable { of, source })
    }

    /// This resource with the fields of further messages of its type. If the fields are in the order of their numbers, the
    /// result has the bytes of one message with all of them.
    pub(crate) fn merged(&self, others: &[Arc<Self>]) -> Self {
        let all = || std::iter::once(self).chain(others.iter().map(Arc::as_ref));
        let body = all().map(|part| &part.body[..]).collect::<Vec<_>>().concat();
        let refs: HashSet<_> = all().flat_map(Self::refs).collect();
        Self::assemble(self.of, &self.name, &body, refs.into_iter().cloned().collect())
    }

    fn decode_as<M: Body>(body: &[u8]) -> Result<Self, prost::DecodeError> {
        let message = M::from_slice(body)?;
        let name = message.resource_name();
        let refs = message.references();
        Ok(Self::assemble(M::TYPE, name, body, refs))
    }

    fn assemble(of: ResourceType, name: &str, body: &[u8], mut refs: Vec<Ref>) -> Self {
        refs.sort();
        refs.dedup();
        let version = Version::of(body);
        let wire::Encoded { delta, any, body } = wire::encode_resource(of.kind().type_url, name, version, body);
        Self {
            of,
            name: name.into(),
            version,
            fingerprint: truncated_sha256(&[name.as_bytes(), &[0], &version.0.to_be_bytes()]),
            refs: refs.into(),
            first: None,
            is_first: false,
            delta,
            any,
            body,
        }
    }

    /// The resource type.
    pub fn resource_type(&self) -> ResourceType {
        self.of
    }

    /// The resource name.
    pub fn name(&self) -> &Name {
        &self.name
    }

    /// The version of the xDS resource.
    pub fn version(&self) -> Version {
        self.version
    }

    /// This resource for clients that have a version of it. Others get `first` before.
    pub(crate) fn after(self, first: Self) -> Self {
        Self { first: Some(Arc::new(first.into_first())), ..self }
    }

    /// This resource as a version after whose acknowledgement the client gets the newest one.
    pub(crate) fn into_first(self) -> Self {
        Self { is_first: true, ..self }
    }

    pub(crate) const fn is_first(&self) -> bool {
        self.is_first
    }

    /// The version that a client gets first if it has none.
    pub(crate) fn first(&self) -> Option<&Arc<Self>> {
        self.first.as_ref()
    }

    /// The encoded message.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// The references to other xDS resources, sorted and without duplicates.
    pub fn refs(&self) -> &[Ref] {
        &self.refs
    }
}

impl PartialEq for Resource {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint && self.of == other.of
    }
}

impl Eq for Resource {}

/// The body of an SDS resource may contain a private key, so it is not printed.
impl fmt::Debug for Resource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}@{}", self.of.kind().short, self.name, self.version)
    }
}

fn truncated_sha256(parts: &[&[u8]]) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    let digest = hash.finalize();
    digest.iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}
