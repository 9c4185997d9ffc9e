//! Catalog sync: copies Services without sidecars into the catalog, and services of the catalog into Kubernetes.
//!
//! Each direction marks its copies, and neither copies what has a mark, so nothing comes back.

pub(crate) mod to_catalog;
pub(crate) mod to_kubernetes;
