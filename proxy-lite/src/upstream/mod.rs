//! The endpoints of clusters: which of them are healthy, which one gets a request, and the connections to them. All worker
//! threads share what is known about health and load. Each thread has its own connection pools.

pub(crate) mod application;
mod attempt;
mod balance;
pub(crate) mod bound_source;
mod connect;
mod departed;
mod endpoint_pool;
mod health_check;
mod idle;
pub(crate) mod internal;
mod listener_owner;
mod load;
mod monitor;
mod outlier_detection;
mod pool;
mod target;

pub(crate) use application::Client;
pub(crate) use attempt::Attempt;
pub(crate) use balance::Balance;
pub(crate) use connect::{ConnectError, Connected, connect};
pub(crate) use health_check::HealthChecks;
pub(crate) use pool::{Choice, PoolError, PooledConn, Pools, TRIES_MAX, Want};
pub(crate) use target::{Target, same};
