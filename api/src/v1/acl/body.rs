//! Converts the common parts of the request bodies of tokens and roles.

use uuid::Uuid;
use weft_model::acl::{Identities, Link, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use weft_model::names::parse_uuid;

use crate::error::ApiError;
use crate::wire::acl_body::{LinkBody, NodeIdentityBody, ServiceIdentityBody, TemplatedPolicyBody};

pub(crate) fn identities(
    services: Vec<ServiceIdentityBody>,
    nodes: Vec<NodeIdentityBody>,
    templates: Vec<TemplatedPolicyBody>,
) -> Identities {
    let service =
        |body: ServiceIdentityBody| ServiceIdentity { service: body.service_name, datacenters: body.datacenters };
    let node = |body: NodeIdentityBody| NodeIdentity { node: body.node_name, datacenter: body.datacenter };
    let template = |body: TemplatedPolicyBody| TemplatedPolicy {
        template: body.template_name,
        name: body.template_variables.unwrap_or_default().name,
        datacenters: body.datacenters,
    };
    Identities {
        services: services.into_iter().map(service).collect(),
        nodes: nodes.into_iter().map(node).collect(),
        templates: templates.into_iter().map(template).collect(),
    }
}

/// Converts a request body's links to policies or roles. An ID takes precedence over a name.
pub(super) fn links(noun: &str, bodies: Vec<LinkBody>) -> Result<Vec<Link>, ApiError> {
    let link = |body: LinkBody| match body.id.as_str() {
        "" => Ok(Link::named(&body.name)),
        // An ID that is not a valid UUID gets the same error as the ID of a missing object.
        id => match parse_uuid(id) {
            Ok(id) if id != Uuid::nil() => Ok(Link::to(id)),
            Ok(_) | Err(_) => Err(ApiError::failed(format!("No such ACL {noun} with ID {id:?}"))),
        },
    };
    bodies.into_iter().map(link).collect()
}
