//! The xDS resources of a proxy: named, encoded once, and kept in persistent maps that share their structure.
//!
//! `resources` builds [`Resource`]s and collects them in a [`ResourceSet`]. A session compares two sets at the cost of
//! their differences. This module does not depend on the mesh.

mod body;
mod kind;
mod resource;
mod resource_set;

pub(crate) use body::PLAIN_REQUESTS;
pub use body::{Body, Ref};
pub use kind::{KINDS, Kind, PerType, ResourceType};
pub use resource::{Name, Resource, Undecodable, Version};
pub use resource_set::ResourceSet;

/// Whether a secret of a gateway has a user's certificate or CA file, and not one of the mesh's CA.
#[must_use]
pub fn is_users_secret(name: &str) -> bool {
    matches!(
        name.split_once(':'),
        Some(("file-system-certificate" | "inline-certificate" | "ca-file" | "cert-file", _))
    )
}
