//! weft on Kubernetes, against the cluster of `KUBECONFIG`, with `kubectl` and `helm` on PATH. `make kubernetes` starts
//! the clusters and runs these tests, which are otherwise ignored.
//!
//! - `k8s_api` needs only an API server on this machine. Each test installs the chart in a namespace of its own, runs the
//!   controller as its service account, and writes what kubelets and controllers would.
//! - `k8s_node` needs a new cluster with a node that runs pods, for each test.
#![cfg(feature = "k8s")]
#![allow(clippy::unwrap_used)]

mod k8s_api;
mod k8s_node;
