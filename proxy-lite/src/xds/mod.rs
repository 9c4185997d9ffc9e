//! The delta ADS client: a session without IO, and the stream that carries its messages.

mod asking;
mod client;
pub(crate) mod runtime;
mod session;

pub(crate) use asking::Asking;
pub(crate) use client::{connect, subscribe};
pub(crate) use session::{Received, Session};
