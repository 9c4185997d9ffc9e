//! The snapshot files that users save and restore: weft's own archives, and those of Consul.

pub mod archive;
pub mod consul;
