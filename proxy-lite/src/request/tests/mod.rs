//! The features of routes, with a client and endpoints on this machine. The expected behaviour is that of Envoy 1.40.

mod admission;
mod agreement;
mod authorization;
mod bad_days;
mod faults;
mod harness;
mod hash;
mod headers;
mod mirrors;
mod refusals;
mod retries;
mod uploads;
mod websockets;
