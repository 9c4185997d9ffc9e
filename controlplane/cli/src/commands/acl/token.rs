//! `weft acl token`.

use clap::Subcommand;
use serde_json::{Value, json};
use weft_api::wire::acl::{IdentityRows, TokenRow};
use weft_api::wire::acl_body::{CloneBody, TokenBody};

use super::{arguments, grants, legacy, show};
use crate::client::{Client, HttpFlags};
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;

const NOUN: arguments::Noun<TokenRow> = ("token", "tokens", |token| [&token.accessor_id, ""]);

/// Manage ACL tokens
#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    Clone(Clone),
    Create(Create),
    Delete(Delete),
    List(List),
    Read(Read),
    Update(Update),
}

/// Selects a token.
#[derive(std::clone::Clone, Debug, clap::Args)]
pub(crate) struct TokenSelector {
    /// Accessor ID of the token, or a unique prefix of it; "anonymous" is the token of requests that send none
    #[arg(long, visible_alias = "id", value_name = "ID")]
    accessor_id: Option<String>,
}

impl TokenSelector {
    async fn id(&self, client: &Client) -> Result<String, Failure> {
        let given = self.accessor_id.as_deref();
        let given = given.ok_or_else(|| Failure::new("Must specify the token by --accessor-id"))?;
        if given == "anonymous" {
            return Ok(weft_model::acl::Token::ANONYMOUS.to_string());
        }
        arguments::resolve_id(client, NOUN, (Some(given), None)).await
    }
}

/// Create a token with the permissions of another one
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl token clone --accessor-id 59f86a9b --description 'for the new server'")]
pub(crate) struct Clone {
    #[command(flatten)]
    selector: TokenSelector,
    /// Description of the new token [default: that of the cloned one]
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Create a token; its secret is shown only once
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl token create --service-identity web
  weft acl token create --policy-name readers --role-name ops --expires-ttl 8h")]
pub(crate) struct Create {
    /// Accessor ID of the token [default: a random UUID]
    #[arg(long, value_name = "UUID")]
    accessor: Option<String>,
    /// Secret of the token: a UUID, @FILE, or `-` for standard input [default: a random UUID]
    #[arg(long, value_name = "UUID")]
    secret: Option<String>,
    /// Description of the token
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Grant the role with this ID; may be given several times
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Grant the role with this name; may be given several times
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    grants: grants::Grants,
    /// Create a local token, valid only in this datacenter
    #[arg(long)]
    local: bool,
    /// Lifetime of the token
    #[arg(long, value_name = "DURATION")]
    expires_ttl: Option<String>,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Delete a token
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl token delete --accessor-id 59f86a9b-d3b6-166c-32a0-be4ab2f94caa")]
pub(crate) struct Delete {
    #[command(flatten)]
    selector: TokenSelector,
    #[command(flatten)]
    http: HttpFlags,
}

/// List tokens, without their secrets
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl token list --format json")]
pub(crate) struct List {
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print a token
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft acl token read --self\n  weft acl token read --accessor-id 59f86a9b --expanded"
)]
pub(crate) struct Read {
    #[command(flatten)]
    selector: TokenSelector,
    /// Read the token that this command sends
    #[arg(long = "self")]
    own: bool,
    /// Also show the token's policies and roles in full
    #[arg(long)]
    expanded: bool,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Update a token; given policies, roles and identities replace the existing ones of their kind
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl token update --accessor-id 59f86a9b --policy-name writers
  weft acl token update --accessor-id 59f86a9b --append --policy-name writers")]
pub(crate) struct Update {
    #[command(flatten)]
    selector: TokenSelector,
    /// Description of the token
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Grant the role with this ID; may be given several times
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Grant the role with this name; may be given several times
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    #[command(flatten)]
    grants: grants::Grants,
    /// Add the given policies, roles and identities to the token's existing ones
    #[arg(long)]
    append: bool,
    #[command(flatten)]
    merge: MergeFlags,
    #[command(flatten)]
    legacy: legacy::TokenUpdateFlags,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Flags that add to a token's existing grants, like `--append`, but for one kind of grant each.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_excessive_bools)] // independent flags
struct MergeFlags {
    /// Add the given policies to the token's existing ones
    #[arg(long)]
    merge_policies: bool,
    /// Add the given roles to the token's existing ones
    #[arg(long)]
    merge_roles: bool,
    /// Add the given service identities to the token's existing ones
    #[arg(long)]
    merge_service_identities: bool,
    /// Add the given node identities to the token's existing ones
    #[arg(long)]
    merge_node_identities: bool,
}

impl Token {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Clone(clone) => {
                let client = clone.http.client(env)?;
                let path = format!("{}/clone", arguments::api_path("token", &clone.selector.id(&client).await?));
                let body = json!(CloneBody {
                    description: clone.description.clone().unwrap_or_default(),
                    ..CloneBody::default()
                });
                let made = client.put(path).json(body).read_json().await.context("Error cloning token")?;
                show::print(clone.format, &made, show::token)
            }
            Self::Create(create) => {
                let client = create.http.client(env)?;
                let made = client.put("/v1/acl/token").json(create.body()?).read_json().await;
                show::print(create.format, &made.context("Failed to create new token")?, show::token)
            }
            Self::Delete(delete) => {
                let client = delete.http.client(env)?;
                let id = delete.selector.id(&client).await?;
                let gone = client.delete(arguments::api_path("token", &id)).send().await;
                gone.context(format!("Error deleting token {id:?}"))?;
                output::finish(&format!("Token {id:?} deleted successfully"))
            }
            Self::List(list) => {
                let all = list.http.client(env)?.get("/v1/acl/tokens").read_json().await;
                show::print_all(list.format, &all.context("Failed to retrieve the token list")?, show::token)
            }
            Self::Read(read) => read.run(env).await,
            Self::Update(update) => update.run(env).await,
        }
    }
}

impl Create {
    fn body(&self) -> Result<Value, Failure> {
        let secret = self.secret.as_deref().map(arguments::text).transpose()?.unwrap_or_default();
        let IdentityRows { service_identities, node_identities, templated_policies } = self.grants.identities()?;
        Ok(json!(TokenBody {
            accessor_id: self.accessor.clone().unwrap_or_default(),
            secret_id: secret.trim().to_owned(),
            description: self.description.clone().unwrap_or_default(),
            policies: self.grants.policies(),
            roles: grants::links(&self.role_id, &self.role_name),
            service_identities,
            node_identities,
            templated_policies,
            local: self.local,
            expiration_ttl: json!(self.expires_ttl),
            ..TokenBody::default()
        }))
    }
}

impl Read {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let path = if self.own {
            "/v1/acl/token/self".to_owned()
        } else {
            arguments::api_path("token", &self.selector.id(&client).await?)
        };
        let request = client.get(path);
        let request = if self.expanded { request.param("expanded", "true") } else { request };
        let found = request.read_json().await.context("Error reading token")?;
        show::print(self.format, &found, show::expanded_token)
    }
}

impl Update {
    async fn run(&self, env: &Env) -> CommandResult {
        self.legacy.refuse()?;
        let client = self.http.client(env)?;
        let path = arguments::api_path("token", &self.selector.id(&client).await?);
        let former: TokenRow = client.get(&path).read().await.context("Error updating token")?;
        let (had, given) = (former.identities, self.grants.identities()?);
        let (append, merge, roles) = (self.append, &self.merge, grants::links(&self.role_id, &self.role_name));
        let (adds_services, adds_nodes) =
            (append || merge.merge_service_identities, append || merge.merge_node_identities);
        let body = TokenBody {
            description: self.description.clone().unwrap_or(former.description),
            policies: grants::merged(former.policies, self.grants.policies(), append || merge.merge_policies),
            roles: grants::merged(former.roles, roles, append || merge.merge_roles),
            service_identities: grants::merged(had.service_identities, given.service_identities, adds_services),
            node_identities: grants::merged(had.node_identities, given.node_identities, adds_nodes),
            templated_policies: grants::merged(had.templated_policies, given.templated_policies, append),
            local: former.local,
            ..TokenBody::default()
        };
        let made = client.put(&path).json(json!(body)).read_json().await.context("Error updating token")?;
        show::print(self.format, &made, show::token)
    }
}
