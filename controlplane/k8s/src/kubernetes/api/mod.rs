//! The fields that weft reads from each kind of Kubernetes object. All of them are decoded with [`crate::lenient`].
//!
//! The complete types of `k8s-openapi` would cost build time and memory, and they reject a whole list for one odd field.

mod cluster;
mod common;
mod gateway;
mod ingress;
mod network_policy;
mod pod;
mod route;
mod service;

pub(crate) use cluster::*;
pub(crate) use common::*;
pub(crate) use gateway::*;
pub(crate) use ingress::*;
pub(crate) use network_policy::*;
pub(crate) use pod::*;
pub(crate) use route::*;
pub(crate) use service::*;
