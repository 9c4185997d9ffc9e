//! The listeners that can serve: each with all resources that it refers to, and with its sockets.
//!
//! ```text
//! config::Resources ─assemble─> Config (all that is complete) ─on each worker thread─> ListenerHandle
//! ```

mod assemble;
mod detected;
mod handle;
mod socket;
#[cfg(test)]
mod test_config;

pub(crate) use assemble::{ActiveListener, Authorizer, Config, Http, Service, Tcp};
pub(crate) use handle::ListenerHandle;
pub(crate) use socket::{Opened, adopt, check_bindable, open};
#[cfg(test)]
pub(crate) use test_config::TestConfig;
