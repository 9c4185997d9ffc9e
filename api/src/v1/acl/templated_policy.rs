//! Templated policies.

use std::collections::BTreeMap;

use uuid::Uuid;
use weft_host::documents::acl::VariablesBody;
use weft_model::acl::{Identities, Policy, Template, TemplatedPolicy};
use weft_model::catalog::Indexed;
use weft_state::StateView;

use crate::answer::{Answer, ApiResult};
use crate::call::ApiCall;
use crate::error::ApiError;
use crate::wire::acl::{PolicyRow, TemplateRow};

const NAME_SCHEMA: &str = r#"{"type":"object","properties":{"name":{"type":"string"}},"required":["name"]}"#;

/// Lists the templated ACL policies by name.
pub(crate) fn list(_: &ApiCall, _: &StateView<'_>) -> ApiResult {
    let rows: BTreeMap<_, _> = Template::ALL.into_iter().map(|template| (template.as_str(), row(template))).collect();
    Ok(Answer::json(rows))
}

/// Returns a templated ACL policy.
pub(crate) fn get(call: &ApiCall, _: &StateView<'_>) -> ApiResult {
    Ok(Answer::json(row(find(call)?)))
}

fn find(call: &ApiCall) -> Result<Template, ApiError> {
    let name = call.path_name("Bad request: Missing templated policy Name")?;
    Template::parse(name)
        .ok_or_else(|| ApiError::bad_request(format!("Bad request: Invalid templated policy Name: {name}")))
}

fn row(template: Template) -> TemplateRow {
    TemplateRow {
        template_name: template.as_str().into(),
        schema: if template.needs_name() { NAME_SCHEMA } else { "" },
        template: template.rules("{{.Name}}").to_string(),
        description: template.about().into(),
    }
}

/// Previews the ACL policy that a templated policy generates for a name.
pub(crate) async fn preview(call: ApiCall) -> ApiResult {
    let template = find(&call)?;
    let variables = if call.body.is_empty() {
        VariablesBody::default()
    } else {
        call.decode_as("Bad request: Failed to decode request body")?
    };
    let name = variables.name;
    let policy =
        TemplatedPolicy { template: template.as_str().to_owned(), name: name.clone(), datacenters: Vec::new() };
    let identities = Identities { templates: vec![policy], ..Identities::default() };
    identities.validate("token", false).map_err(|text| ApiError::bad_request(format!("Bad request: {text}")))?;
    let policy = Policy {
        id: Uuid::nil(),
        name: format!("synthetic-policy-{}", template.as_str().trim_start_matches("builtin/")),
        description: format!("synthetic policy generated from templated policy: {}", template.as_str()),
        rules: template.rules(&name).to_string(),
        datacenters: Vec::new(),
    };
    let shown = Indexed { value: std::sync::Arc::new(policy), create_index: 0, modify_index: 0 };
    std::future::ready(Ok(Answer::json(PolicyRow::whole(&shown)))).await
}
