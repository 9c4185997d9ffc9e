//! The ACL permissions that requests need.

use std::fmt;
use std::time::Duration;

use super::access_level::AccessLevel;
use super::resource::{GlobalResource, NamedResource};
use crate::time::GoDuration;

/// An ACL permission that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Permission {
    Global(GlobalResource, AccessLevel),
    /// Access to the resource with this name.
    Named(NamedResource, String, AccessLevel),
    /// Access to a service of `default` whose name begins like that of another namespace.
    LiteralService(String, AccessLevel),
    /// Access to all services of all namespaces.
    AllServices(AccessLevel),
    /// Access to every resource whose name has this prefix.
    Prefix(NamedResource, String, AccessLevel),
    /// Access to at least one resource of this kind, whatever its name (Consul's `ServiceWriteAny`).
    Any(NamedResource, AccessLevel),
    /// Access to the intentions with this destination; `*` means all intentions.
    Intention(String, AccessLevel),
    /// Access to the grants with this destination that last so long. Access to its intentions includes it.
    Grant(String, AccessLevel, Duration),
    /// Saving and restoring snapshots, which contain all secrets.
    Snapshot,
}

impl fmt::Display for Permission {
    /// The permission as error messages show it: `'service:write' on "web"`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Global(resource, wanted) => write!(f, "'{}:{}'", resource.as_str(), wanted.as_str()),
            Self::Named(resource, name, wanted) => write!(f, "'{}:{}' on {name:?}", resource.as_str(), wanted.as_str()),
            Self::LiteralService(name, wanted) => {
                write!(f, "'service:{}' on {name:?}, which has no Namespace", wanted.as_str())
            }
            Self::AllServices(wanted) => write!(f, "'service:{}' on all names of all namespaces", wanted.as_str()),
            Self::Prefix(resource, prefix, wanted) => {
                write!(f, "'{}:{}' on all names with prefix {prefix:?}", resource.as_str(), wanted.as_str())
            }
            Self::Any(resource, wanted) => write!(f, "'{}:{}' on any name", resource.as_str(), wanted.as_str()),
            Self::Intention(service, wanted) => write!(f, "'intention:{}' on {service:?}", wanted.as_str()),
            Self::Grant(service, wanted, duration) => {
                write!(f, "'grant:{}' on {service:?}", wanted.as_str())?;
                if duration.is_zero() { Ok(()) } else { write!(f, " with a max of at least {}", GoDuration(*duration)) }
            }
            Self::Snapshot => f.write_str("'acl:write' for snapshots"),
        }
    }
}

/// The ACL permission for `wanted` access to a named resource, such as a service or a key.
pub fn of(resource: NamedResource, name: impl AsRef<str>, wanted: AccessLevel) -> Permission {
    Permission::Named(resource, name.as_ref().to_owned(), wanted)
}

pub fn service(name: impl AsRef<str>, wanted: AccessLevel) -> Permission {
    of(NamedResource::Service, name, wanted)
}

pub fn node(name: impl AsRef<str>, wanted: AccessLevel) -> Permission {
    of(NamedResource::Node, name, wanted)
}

pub fn session(node: impl AsRef<str>, wanted: AccessLevel) -> Permission {
    of(NamedResource::Session, node, wanted)
}

pub fn key(name: impl AsRef<str>, wanted: AccessLevel) -> Permission {
    of(NamedResource::Key, name, wanted)
}
