//! The JSON of user events.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use weft_model::event::UserEvent;

use super::row_list;

/// A user event.
#[derive(Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct EventRow<'a> {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(skip_deserializing)]
    name: &'a str,
    #[serde(skip_deserializing)]
    payload: Option<String>,
    #[serde(skip_deserializing)]
    node_filter: &'a str,
    #[serde(skip_deserializing)]
    service_filter: &'a str,
    #[serde(skip_deserializing)]
    tag_filter: &'a str,
    #[serde(skip_deserializing)]
    version: u8,
    #[serde(rename = "LTime", skip_deserializing)]
    time: u64,
}

impl<'a> From<&'a UserEvent> for EventRow<'a> {
    fn from(event: &'a UserEvent) -> Self {
        Self {
            id: event.id.to_string(),
            name: &event.name,
            payload: (!event.payload.is_empty()).then(|| STANDARD.encode(&event.payload)),
            node_filter: &event.node_filter,
            service_filter: &event.service_filter,
            tag_filter: &event.tag_filter,
            version: 1,
            time: event.time,
        }
    }
}

row_list!(pub(crate) EventRows of UserEvent as EventRow);
