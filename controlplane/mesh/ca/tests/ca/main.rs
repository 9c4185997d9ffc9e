//! Tests of the certificate authority: roots, signing, rotation, and handshakes with its certificates.
#![allow(clippy::unwrap_used)]

mod common;

mod csr;
mod handshake;
mod retirement;
mod root;
mod rotation;
mod vault;
