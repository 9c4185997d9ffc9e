//! The JSON of ACL objects. A secret is included only in the response that creates its token, or if the request itself
//! uses the token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Serialize, Serializer};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;
use weft_model::acl::{AuthMethod, BindingRule, Identities, Link, Policy, Role, Token};
use weft_model::catalog::Indexed;
use weft_model::{GoDuration, Timestamp};
use weft_state::StateView;

use super::rfc3339;

/// The text that replaces secrets in responses.
pub(crate) const HIDDEN: &str = "<hidden>";

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct LinkRow {
    #[serde(rename = "ID")]
    id: Uuid,
    name: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceIdentityRow {
    service_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    datacenters: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentityRow {
    node_name: String,
    datacenter: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedPolicyRow {
    template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<Variables>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    datacenters: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Variables {
    name: String,
}

/// The service identities, node identities and templated policies of a token or role.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct IdentityRows {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceIdentityRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeIdentityRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedPolicyRow>,
}

impl From<&Identities> for IdentityRows {
    fn from(identities: &Identities) -> Self {
        let services = identities.services.iter().cloned();
        let nodes = identities.nodes.iter().cloned();
        let templates = identities.templates.iter().cloned();
        Self {
            service_identities: services
                .map(|identity| ServiceIdentityRow {
                    service_name: identity.service,
                    datacenters: identity.datacenters,
                })
                .collect(),
            node_identities: nodes
                .map(|identity| NodeIdentityRow { node_name: identity.node, datacenter: identity.datacenter })
                .collect(),
            templated_policies: templates
                .map(|policy| TemplatedPolicyRow {
                    template_name: policy.template,
                    template_variables: Some(policy.name)
                        .filter(|name| !name.is_empty())
                        .map(|name| Variables { name }),
                    datacenters: policy.datacenters,
                })
                .collect(),
        }
    }
}

/// A token.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TokenRow {
    /// The token's secret under its former name, for old clients; only in the response to an ACL bootstrap.
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    #[serde(rename = "AccessorID")]
    accessor_id: Uuid,
    /// `None` in lists.
    #[serde(rename = "SecretID", skip_serializing_if = "Option::is_none")]
    secret_id: Option<String>,
    description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkRow>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<LinkRow>,
    #[serde(flatten)]
    identities: IdentityRows,
    local: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    auth_method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    #[serde(serialize_with = "super::time")]
    create_time: Timestamp,
    hash: String,
    create_index: u64,
    modify_index: u64,
    #[serde(flatten)]
    pub(crate) expanded: Option<Expanded>,
}

/// The policies and roles of a token in full.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Expanded {
    pub(crate) expanded_policies: Vec<PolicyRow>,
    pub(crate) expanded_roles: Vec<RoleRow>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    pub(crate) agent_acl_default_policy: &'static str,
    #[serde(rename = "AgentACLDownPolicy")]
    pub(crate) agent_acl_down_policy: &'static str,
    pub(crate) resolved_by_agent: String,
}

impl TokenRow {
    pub(crate) fn new(view: &StateView<'_>, token: &Indexed<Token>, secret: Option<String>) -> Self {
        let value = &*token.value;
        Self {
            id: None,
            accessor_id: value.accessor,
            secret_id: secret,
            description: value.description.clone(),
            policies: links(view.named_policies(&value.policies)),
            roles: links(view.named_roles(&value.roles)),
            identities: (&value.identities).into(),
            local: value.local,
            auth_method: value.auth_method.clone(),
            expiration_time: value.expires.map(rfc3339),
            create_time: value.created,
            hash: hash(&(&value.description, &value.policies, &value.roles, &value.identities)),
            create_index: token.create_index,
            modify_index: token.modify_index,
            expanded: None,
        }
    }
}

fn links(links: Vec<Link>) -> Vec<LinkRow> {
    links.into_iter().map(|link| LinkRow { id: link.id, name: link.name }).collect()
}

/// An opaque hash of an ACL object's content.
fn hash(value: &impl Serialize) -> String {
    STANDARD.encode(Sha256::digest(serde_json::to_vec(value).unwrap_or_default()))
}

/// A policy.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PolicyRow {
    #[serde(rename = "ID")]
    id: Uuid,
    name: String,
    description: String,
    /// `None` in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<String>,
    /// The datacenters in which the policy applies. If there are none, lists of policies show null, and a single policy
    /// omits the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenters: Option<Option<Vec<String>>>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl PolicyRow {
    pub(crate) fn whole(policy: &Indexed<Policy>) -> Self {
        let datacenters = Some(policy.value.datacenters.clone()).filter(|places| !places.is_empty());
        Self { rules: Some(policy.value.rules.clone()), datacenters: datacenters.map(Some), ..Self::in_list(policy) }
    }

    pub(crate) fn in_list(policy: &Indexed<Policy>) -> Self {
        let value = &*policy.value;
        Self {
            id: value.id,
            name: value.name.clone(),
            description: value.description.clone(),
            rules: None,
            datacenters: Some(Some(value.datacenters.clone()).filter(|places| !places.is_empty())),
            hash: hash(value),
            create_index: policy.create_index,
            modify_index: policy.modify_index,
        }
    }
}

/// A role.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RoleRow {
    #[serde(rename = "ID")]
    id: Uuid,
    name: String,
    description: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<LinkRow>,
    #[serde(flatten)]
    identities: IdentityRows,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl RoleRow {
    pub(crate) fn new(view: &StateView<'_>, role: &Indexed<Role>) -> Self {
        let value = &*role.value;
        Self {
            id: value.id,
            name: value.name.clone(),
            description: value.description.clone(),
            policies: links(view.named_policies(&value.policies)),
            identities: (&value.identities).into(),
            hash: hash(value),
            create_index: role.create_index,
            modify_index: role.modify_index,
        }
    }
}

/// An auth method.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MethodRow {
    name: String,
    #[serde(rename = "Type")]
    kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    display_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    description: String,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "GoDuration::is_zero")]
    max_token_ttl: GoDuration,
    #[serde(skip_serializing_if = "String::is_empty")]
    token_locality: String,
    /// `None` in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: u64,
    modify_index: u64,
}

impl MethodRow {
    pub(crate) fn whole(method: &Indexed<AuthMethod>) -> Self {
        let mut config = method.value.config.clone();
        for (key, value) in &mut config {
            if AuthMethod::is_secret(key) {
                *value = HIDDEN.into();
            }
        }
        Self { config: Some(Value::Object(config)), ..Self::in_list(method) }
    }

    pub(crate) fn in_list(method: &Indexed<AuthMethod>) -> Self {
        let value = (*method.value).clone();
        Self {
            name: value.name,
            kind: value.kind,
            display_name: value.display_name,
            description: value.description,
            max_token_ttl: value.max_token_ttl,
            token_locality: value.token_locality,
            config: None,
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

/// A binding rule.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RuleRow {
    #[serde(rename = "ID")]
    id: Uuid,
    description: String,
    auth_method: String,
    selector: String,
    bind_type: String,
    bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<Variables>,
    create_index: u64,
    modify_index: u64,
}

impl From<&Indexed<BindingRule>> for RuleRow {
    fn from(rule: &Indexed<BindingRule>) -> Self {
        let value = (*rule.value).clone();
        Self {
            id: value.id,
            description: value.description,
            auth_method: value.auth_method,
            selector: value.selector,
            bind_type: value.bind_type,
            bind_name: value.bind_name,
            bind_vars: value.bind_vars.map(|name| Variables { name }),
            create_index: rule.create_index,
            modify_index: rule.modify_index,
        }
    }
}

/// A templated policy.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TemplateRow {
    pub(crate) template_name: &'static str,
    pub(crate) schema: &'static str,
    pub(crate) template: String,
    pub(crate) description: &'static str,
}

/// The result of one ACL permission check.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Allowed {
    pub(crate) resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) segment: String,
    pub(crate) access: String,
    pub(crate) allow: bool,
}

/// The status of ACL replication.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Replication {
    pub(crate) enabled: bool,
    pub(crate) running: bool,
    pub(crate) source_datacenter: weft_model::Datacenter,
    pub(crate) replication_type: &'static str,
    pub(crate) replicated_index: u64,
    pub(crate) replicated_role_index: u64,
    pub(crate) replicated_token_index: u64,
    #[serde(serialize_with = "time_or_never")]
    pub(crate) last_success: Option<weft_model::Timestamp>,
    #[serde(serialize_with = "time_or_never")]
    pub(crate) last_error: Option<weft_model::Timestamp>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) last_error_message: String,
}

// serde requires a reference to the field.
#[allow(clippy::ref_option)]
fn time_or_never<S: Serializer>(time: &Option<weft_model::Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&time.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), super::rfc3339))
}
