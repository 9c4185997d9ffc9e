//! Namespaces in the documents of config entries. A stored entry has full names, and Consul's form has the field
//! `Namespace` beside each name.

use serde_json::{Map, Value};

use super::{Kind, spelling};
use crate::catalog::is_same_setting;
use crate::names::namespace::InvalidNamespace;
use crate::names::{WILDCARD, namespace};

pub(super) const NAMESPACE: &str = "Namespace";

pub(super) type Object = Map<String, Value>;

/// A field that names services or entries: the path of its object, in which `*` is any key of a map, and its own key.
pub(super) struct Reference(pub(super) &'static str, pub(super) &'static str, pub(super) Form);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    /// A service, with a field `Namespace` in Consul.
    Service,
    /// Another config entry, with a field `Namespace` in Consul. In `default`, its name may have a slash.
    Entry,
    /// One service or a list of services, without a field `Namespace` in Consul.
    Plain,
    /// Like `Plain`, but `*` stands for each caller of any namespace.
    Caller,
}

use Form::{Caller, Entry, Plain, Service};

/// The references in an item of `EnvoyExtensions`.
const OF_EXTENSIONS: &[Reference] = &[
    Reference("Arguments", "Service", Plain),
    Reference("Arguments.Config.GrpcService.Target.Service", "Name", Service),
    Reference("Arguments.Config.HttpService.Target.Service", "Name", Service),
    Reference("Arguments.Patches.ResourceFilter.Services", "Name", Service),
];

/// The fields of a kind of config entry that name services or other entries.
const fn references(kind: Kind) -> &'static [Reference] {
    match kind {
        Kind::ServiceDefaults => &[
            Reference("UpstreamConfig.Overrides", "Name", Service),
            Reference("ExtAuthz", "Service", Plain),
            Reference("RateLimits.Callers", "Name", Caller),
        ],
        Kind::ServiceIntentions => &[Reference("Sources", "Name", Service)],
        Kind::Grant => &[Reference("", "From", Plain), Reference("", "To", Plain)],

        Kind::ServiceRouter => &[
            Reference("Routes.Destination", "Service", Service),
            Reference("Routes.Destination.Mirror", "Service", Plain),
            Reference("Routes.Match.HTTP", "Callers", Plain),
        ],
        Kind::ServiceSplitter => &[Reference("Splits", "Service", Service)],
        Kind::ServiceResolver => &[
            Reference("Backends", "Service", Plain),
            Reference("Ports.Backends", "Service", Plain),
            Reference("Redirect", "Service", Service),
            Reference("Failover.*", "Service", Service),
            Reference("Failover.*.Targets", "Service", Service),
        ],

        Kind::IngressGateway => &[Reference("Listeners.Services", "Name", Service)],
        Kind::TerminatingGateway | Kind::ExportedServices => &[Reference("Services", "Name", Service)],
        Kind::ApiGateway => &[
            Reference("Listeners.TLS.Certificates", "Name", Entry),
            Reference("TLSBackends", "Name", Plain),
            Reference("TLSBackends.Services", "Name", Plain),
        ],
        Kind::HttpRoute => &[
            Reference("Parents", "Name", Service),
            Reference("Rules.Services", "Name", Service),
            Reference("Rules.ExtAuthz", "Service", Plain),
        ],
        Kind::TcpRoute => &[Reference("Parents", "Name", Service), Reference("Services", "Name", Service)],

        Kind::Invariant => &[
            Reference("Never", "From", Plain),
            Reference("Never", "Except", Plain),
            Reference("Never", "To", Plain),
            Reference("Always", "From", Plain),
            Reference("Always", "Except", Plain),
            Reference("Always", "To", Plain),
        ],

        // The versions of a canary may be subsets, so they get their namespace when the canary starts.
        Kind::Canary
        | Kind::ProxyDefaults
        | Kind::ClusterDefaults
        | Kind::NetworkIntentions
        | Kind::Mesh
        | Kind::InlineCertificate
        | Kind::FileSystemCertificate
        | Kind::JwtProvider => &[],
    }
}

impl Kind {
    /// The paths of the fields that get the namespace of their entry.
    pub fn references(self) -> impl Iterator<Item = String> {
        references(self)
            .iter()
            .map(|Reference(path, key, _)| format!("{path}.{key}").replace(".*", "").trim_matches('.').into())
    }

    /// Whether an entry of this kind belongs to a namespace, and not to the whole mesh.
    #[must_use]
    pub const fn has_namespaces(self) -> bool {
        !matches!(
            self,
            Self::ProxyDefaults
                | Self::ClusterDefaults
                | Self::Mesh
                | Self::ExportedServices
                | Self::JwtProvider
                | Self::Invariant
        )
    }

    /// Whether an entry of this kind has the name of a service or gateway.
    #[must_use]
    pub const fn is_of_service(self) -> bool {
        self.has_namespaces()
            && !matches!(
                self,
                Self::Grant | Self::HttpRoute | Self::TcpRoute | Self::InlineCertificate | Self::FileSystemCertificate
            )
    }
}

/// Gives a document the namespace of its request or command, unless it has one, also in its name, or its kind has none.
pub fn set_default(document: &mut Value, namespace: &str) {
    if namespace::is_default(namespace) {
        return;
    }
    let Some(object) = document.as_object_mut() else { return };

    let has_own = !text(object, NAMESPACE).is_empty() || text(object, "Name").contains('/');
    if Kind::parse(&text(object, "Kind")).is_some_and(Kind::has_namespaces) && !has_own {
        set(object, NAMESPACE, namespace);
    }
}

/// Replaces the name of a document and its references by full names.
///
/// # Errors
/// A namespace is invalid, or does not fit the kind or the name.
pub fn to_full_names(kind: Kind, document: &mut Value) -> Result<(), NamespaceError> {
    let Some(object) = document.as_object_mut() else { return Ok(()) };
    let own = text(object, NAMESPACE);
    if kind == Kind::Invariant && !namespace::is_default(&own) {
        return Err(NamespaceError::OnInvariant(own));
    }
    if !kind.has_namespaces() && !namespace::is_default(&own) {
        return Err(NamespaceError::OnGlobalKind { kind, namespace: own });
    }

    let form = if kind.is_of_service() { Service } else { Entry };
    qualify(object, &Reference("", "Name", form), Owner::default())?;
    let name = text(object, "Name");
    let owner = Owner { namespace: &own, name: &name };
    each(kind, document, &mut |object, reference| qualify(object, reference, owner))
}

/// Replaces the names of services in an item of `EnvoyExtensions` by full names.
pub(crate) fn qualify_extension(extension: &mut Value, namespace: &str) -> Result<(), NamespaceError> {
    let owner = Owner { namespace, name: "" };
    for reference in OF_EXTENSIONS {
        visit(extension, reference.0, &mut |object| qualify(object, reference, owner))?;
    }
    Ok(())
}

/// Replaces the full names in a stored document by Consul's form. The document's own name stays unless `splits_name`.
pub fn to_consul_form(document: &mut Value, splits_name: bool) {
    let Some(object) = document.as_object_mut() else { return };
    let Some(kind) = Kind::parse(&text(object, "Kind")) else { return };
    let name = text(object, "Name");

    let mut own = namespace::DEFAULT;
    if splits_name && kind.has_namespaces() {
        own = namespace::split(&name).0;
        separate(object, &Reference("", "Name", Service), own);
    }
    drop(each(kind, document, &mut |object, reference| {
        separate(object, reference, own);
        Ok(())
    }));
    spelling::restore(kind, document, own);
}

/// The namespace of a reference that names none. In the entry for all namespaces, only the wildcard can inherit `*`.
pub(super) fn inherited<'a>(own: &'a str, name: &str) -> &'a str {
    if own == WILDCARD && name != WILDCARD { namespace::DEFAULT } else { own }
}

/// The config entry that contains a reference.
#[derive(Clone, Copy, Default)]
struct Owner<'a> {
    /// The entry's field `Namespace`.
    namespace: &'a str,
    /// The entry's full name.
    name: &'a str,
}

/// Rewrites one reference from Consul's form, a name beside a field `Namespace`, to a full name. A reference without
/// a namespace inherits that of its `owner`.
fn qualify(object: &mut Object, reference: &Reference, owner: Owner<'_>) -> Result<(), NamespaceError> {
    let Reference(path, key, form) = reference;
    let given = text(object, NAMESPACE);
    let name = text(object, key);
    let namespace_field = || [path, NAMESPACE].join(".").trim_start_matches('.').to_owned();
    if given != WILDCARD || name != WILDCARD {
        namespace::check(&given).map_err(|error| NamespaceError::Invalid { field: namespace_field(), error })?;
    }

    // In the default namespace, the name of an entry and an omitted service stay as they are written.
    let is_all_default = namespace::is_default(&given) && namespace::is_default(owner.namespace);
    let is_omitted_service = name.is_empty() && *form == Service && !owner.name.contains('/');
    if is_all_default && (*form == Entry || is_omitted_service) {
        return Ok(());
    }
    if !namespace::is_default(&given) && name.split_once('/').is_some_and(|(first, _)| first != given) {
        return Err(NamespaceError::ContradictsName { field: namespace_field(), namespace: given, key, name });
    }

    // A target with only a namespace is the entry's own service there.
    if name.is_empty() && !given.is_empty() && *key == "Service" {
        set(object, key, namespace::split(owner.name).1);
    }
    let within = if given.is_empty() { inherited(owner.namespace, &name) } else { &given };
    for value in names(object, key).filter(|value| *form != Caller || **value != WILDCARD) {
        let written = scalar(value);
        let full = namespace::qualify(within, &written);
        if full != written {
            *value = full.into();
        }
    }

    if !is_all_default {
        object.retain(|key, _| !is_same_setting(key, NAMESPACE));
    }
    Ok(())
}

/// The reverse of [`qualify`]: rewrites one reference of an entry in the namespace `own` to Consul's form.
fn separate(object: &mut Object, Reference(_, key, form): &Reference, own: &str) {
    let name = text(object, key);
    let is_default = own == namespace::DEFAULT;
    let (theirs, local) = namespace::split(&name);
    match form {
        Plain | Caller | Entry if is_default => {}
        Service | Entry if name.is_empty() || (is_default && theirs == own) => {}
        Service | Entry => {
            set(object, key, local);
            set(object, NAMESPACE, theirs);
        }
        Plain | Caller => {
            for value in names(object, key).filter(|value| **value != "" && (*form != Caller || **value != WILDCARD)) {
                let full = scalar(value);
                let (theirs, local) = namespace::split(&full);
                *value = if theirs == own { local.into() } else { namespace::explicit(&full).into() };
            }
        }
    }
}

type Visited = Result<(), NamespaceError>;

/// Calls `act` for each object of a document that can have a reference.
pub(super) fn each(
    kind: Kind,
    document: &mut Value,
    act: &mut dyn FnMut(&mut Object, &Reference) -> Visited,
) -> Visited {
    for reference in references(kind) {
        visit(document, reference.0, &mut |object| act(object, reference))?;
    }

    if let Some(extensions) = document.as_object_mut().and_then(|object| field(object, "EnvoyExtensions")) {
        for reference in OF_EXTENSIONS {
            visit(extensions, reference.0, &mut |object| act(object, reference))?;
        }
    }
    Ok(())
}

/// Calls `act` for each object at a path. Lists add no step to a path, and HCL makes one of each block.
fn visit(value: &mut Value, path: &str, act: &mut dyn FnMut(&mut Object) -> Visited) -> Visited {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| visit(item, path, act)),
        Value::Object(object) if path.is_empty() => act(object),
        Value::Object(object) => {
            let mut inner = object.iter_mut().filter(|(key, _)| step == "*" || is_same_setting(key, step));
            inner.try_for_each(|(_, inner)| visit(inner, rest, act))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Ok(()),
    }
}

/// The value that the decoder takes for a key: of several spellings, the last one.
fn field<'a>(object: &'a mut Object, wanted: &str) -> Option<&'a mut Value> {
    object.iter_mut().rev().find(|(key, _)| is_same_setting(key, wanted)).map(|(_, value)| value)
}

fn names<'a>(object: &'a mut Object, key: &str) -> impl Iterator<Item = &'a mut Value> {
    let items =
        |value: &'a mut Value| if let Value::Array(items) = value { items } else { std::slice::from_mut(value) };
    field(object, key).into_iter().flat_map(items)
}

pub(super) fn text(object: &mut Object, key: &str) -> String {
    field(object, key).map(|value| scalar(value)).unwrap_or_default()
}

/// A value as the decoder reads it for a name.
fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.trim().to_owned(),
        Value::Number(number) if !number.is_f64() => number.to_string(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => String::new(),
    }
}

pub(super) fn set(object: &mut Object, key: &str, text: &str) {
    match field(object, key) {
        Some(value) => *value = text.into(),
        None => drop(object.insert(key.to_owned(), text.into())),
    }
}

/// Why the `Namespace` of a config entry, or of a reference in it, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamespaceError {
    #[error("Namespace: an invariant has only full names: begin its Name and each To with \"{0}/\"")]
    OnInvariant(String),
    #[error("Namespace: {} applies to all namespaces, and cannot be in {namespace:?}", .kind.as_str())]
    OnGlobalKind { kind: Kind, namespace: String },
    #[error("{field}: {error}")]
    Invalid { field: String, error: InvalidNamespace },
    #[error("{field}: is {namespace:?}, but {key} is {name:?}")]
    ContradictsName { field: String, namespace: String, key: &'static str, name: String },
}

crate::into_message!(NamespaceError);
