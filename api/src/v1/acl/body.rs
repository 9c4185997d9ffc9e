//! Converts the links in the request bodies of tokens and roles.

use uuid::Uuid;
use weft_host::documents::acl::LinkBody;
use weft_model::acl::Link;
use weft_model::names::parse_uuid;

use crate::error::ApiError;

/// Converts a request body's links to policies or roles. An ID takes precedence over a name.
pub(super) fn links(noun: &str, bodies: Vec<LinkBody>) -> Result<Vec<Link>, ApiError> {
    let link = |body: LinkBody| match body.id.as_str() {
        "" => Ok(Link::named(&body.name)),
        // An ID that is not a valid UUID gets the same error as the ID of a missing object.
        id => match parse_uuid(id) {
            Ok(id) if id != Uuid::nil() => Ok(Link::to(id)),
            Ok(_) | Err(_) => Err(ApiError::rejected(format!("No such ACL {noun} with ID {id:?}"))),
        },
    };
    bodies.into_iter().map(link).collect()
}
