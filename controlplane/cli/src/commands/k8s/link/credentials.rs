//! The tokens with which the primary accepts the servers and the controller of a secondary.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;
use weft_api::wire::datacenters::{DetachRequest, JoinTokenAnswer, JoinTokenRequest};
use weft_client::failure::{Context, Failure};
use weft_client::{Client, ClientError};
use weft_k8s::link::Credentials;
use weft_model::acl::is_reserved;
use weft_model::secret::Secret;

/// An ACL policy or role.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Named {
    #[serde(rename = "ID")]
    id: uuid::Uuid,
    name: String,
    hash: String,
}

/// An ACL object that the primary replaces, unless it has an equal one. Local tokens refer to it by its ID.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AclObject {
    pub(super) description: String,
    pub(super) id: uuid::Uuid,
    /// The hash of its content.
    pub(super) hash: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Token {
    #[serde(rename = "AccessorID")]
    accessor: uuid::Uuid,
    description: String,
    local: bool,
    hash: String,
    policies: Option<Vec<Named>>,
}

impl Token {
    fn policy_names(&self) -> impl Iterator<Item = &String> {
        self.policies.iter().flatten().map(|policy| &policy.name)
    }
}

pub(super) async fn join_token(primary: &Client, datacenter: &str) -> Result<Secret, Failure> {
    let body = JoinTokenRequest { datacenter: datacenter.to_owned(), ttl: "24h".to_owned() };
    let answer = primary.post("/v1/weft/federation/token").json(json!(body)).read::<JoinTokenAnswer>().await;
    Ok(answer.context("Error creating a join token")?.token.as_str().into())
}

/// Writes the policies and the token. Unless the controller `is_accepted` already, a stored token may have another secret.
pub(super) async fn store(primary: &Client, wanted: &Credentials, is_accepted: bool) -> Result<(), ClientError> {
    let stored: Vec<Named> = primary.get("/v1/acl/policies").read().await?;
    for policy in &wanted.policies {
        let named = Named::deserialize(policy).unwrap_or_default();
        let path = match stored.iter().find(|stored| stored.name == named.name) {
            Some(stored) => format!("/v1/acl/policy/{}", stored.id),
            None => "/v1/acl/policy".to_owned(),
        };
        primary.put(path).json(policy.clone()).send().await?;
    }

    let [name, _] = &wanted.token_policies;
    let mut earlier = global_tokens(primary).await?;
    earlier.retain(|token| token.policy_names().any(|policy| policy == name));

    let policies = wanted.token_policies.each_ref().map(|name| json!({"Name": name}));
    let description = format!("{name} of a linked Kubernetes cluster");
    let token = json!({"Description": description, "Policies": policies});
    for Token { accessor, .. } in &earlier {
        let path = format!("/v1/acl/token/{accessor}");
        let request = if is_accepted { primary.put(path).json(token.clone()) } else { primary.delete(path) };
        request.send().await?;
    }

    if earlier.is_empty() || !is_accepted {
        let token = json!({"Description": description, "Policies": policies, "SecretID": wanted.token});
        primary.put("/v1/acl/token").json(token).send().await?;
    }
    Ok(())
}

/// The policies, roles and global tokens that neither the servers nor the controller `owner` has created.
pub(super) async fn made_by_users(client: &Client, owner: &str) -> Result<BTreeSet<AclObject>, ClientError> {
    let prefix = format!("{owner}_");
    let mut objects = BTreeSet::new();
    for (kind, path) in [("policy", "/v1/acl/policies"), ("role", "/v1/acl/roles")] {
        let listed: Vec<Named> = client.get(path).read().await?;
        for Named { id, name, hash } in listed {
            if !is_reserved(id) && !name.starts_with(&prefix) {
                objects.insert(AclObject { description: format!("the ACL {kind} {name}"), id, hash });
            }
        }
    }

    let management: Token = client.get("/v1/acl/token/self").read().await?;
    for token in global_tokens(client).await? {
        let is_generated =
            token.accessor == management.accessor || token.description == DetachRequest::TOKEN_DESCRIPTION;
        if !is_generated && !token.policy_names().any(|name| name.starts_with(&prefix)) {
            let description = format!("the global token {} ({:?})", token.accessor, token.description);
            objects.insert(AclObject { description, id: token.accessor, hash: token.hash });
        }
    }
    Ok(objects)
}

pub(super) async fn has_global_token(client: &Client) -> Result<bool, ClientError> {
    let own: Token = client.get("/v1/acl/token/self").read().await?;
    Ok(!own.local)
}

async fn global_tokens(client: &Client) -> Result<Vec<Token>, ClientError> {
    let mut tokens: Vec<Token> = client.get("/v1/acl/tokens").param("hide-secret", "true").read().await?;
    tokens.retain(|token| !token.local && !is_reserved(token.accessor));
    Ok(tokens)
}
