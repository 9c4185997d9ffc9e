//! The rules of the xDS protocol, one file per rule.

mod cost;
mod script;

mod changes;
mod flow_control;
mod full_and_partial_responses;
mod latest_set;
mod make_before_break;
mod missing_resources;
mod nack;
mod names;
mod no_duplicates;
mod no_redundant_responses;
mod own_resources;
mod reconnect;
mod rejected_resources;
mod repeated_subscriptions;
mod secrets_and_ttl;
mod stable_versions;
mod stale_nonces;
mod versions_and_nonces;
mod warming;
mod wildcards;
