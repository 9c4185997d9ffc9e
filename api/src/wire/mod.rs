//! The JSON of responses, field by field as in Consul. Rows borrow the model's values and serialize them without a
//! copy. The rows of the catalog are in [`weft_state::wire`], because the filters of service subsets use them too.

pub(crate) mod acl;
pub(crate) mod agent;
pub(crate) mod ca;
pub(crate) mod catalog;
pub(crate) mod config_entry;
pub(crate) mod coordinate;
pub(crate) mod datacenters;
pub(crate) mod event;
pub(crate) mod explain;
pub(crate) mod federation;
pub(crate) mod intention;
pub(crate) mod kv;
pub(crate) mod operator;
pub(crate) mod peering;
pub(crate) mod prepared_query;
pub(crate) mod prove;
pub(crate) mod revision;
pub(crate) mod session;
pub(crate) mod txn;
pub(crate) mod ui;
pub(crate) mod virtual_ip;

use jiff::fmt::temporal::DateTimePrinter;
use serde::{Serialize, Serializer};
use weft_model::Timestamp;
pub(crate) use weft_state::row_list;
pub(crate) use weft_state::wire::{Nothing, check, health, is_zero, node, proxy, service, stable_hash};

/// The response with the ID of a created object.
#[derive(Serialize)]
pub(crate) struct Identified {
    #[serde(rename = "ID")]
    pub(crate) id: String,
}

/// Serializes a time as RFC 3339 in UTC, as in Go.
pub(crate) fn time<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&rfc3339(*time))
}

/// Formats a time as the API does: RFC 3339, in UTC.
#[must_use]
pub fn rfc3339(time: Timestamp) -> String {
    let mut text = String::new();
    match jiff::Timestamp::from_nanosecond(i128::from(time.0)) {
        // Writing into a String does not fail.
        Ok(time) => {
            let _ = DateTimePrinter::new().print_timestamp(&time, &mut text);
        }
        Err(_) => text.push_str("0001-01-01T00:00:00Z"),
    }
    text
}
