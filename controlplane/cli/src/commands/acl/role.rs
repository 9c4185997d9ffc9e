//! `weft acl role`.

use clap::Subcommand;
use serde_json::{Value, json};
use weft_api::wire::acl::RoleRow;
use weft_api::wire::acl_body::RoleBody;

use super::{arguments, grants, show};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;

const NOUN: arguments::Noun<RoleRow> = ("role", "roles", |role| [&role.id, &role.name]);

/// Manage ACL roles, which group permissions for several tokens
#[derive(Debug, Subcommand)]
pub(crate) enum Role {
    Create(Create),
    Delete(Delete),
    List(List),
    Read(Read),
    Update(Update),
}

/// Create a role
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl role create --name ops --policy-name readers --service-identity web")]
pub(crate) struct Create {
    /// Name of the role
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Description of the role
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    grants: grants::Grants,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Delete a role; tokens with this role lose its permissions
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl role delete --name ops")]
pub(crate) struct Delete {
    /// ID of the role, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Name of the role
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    http: HttpFlags,
}

/// List roles
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl role list")]
pub(crate) struct List {
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print a role
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl role read --name ops")]
pub(crate) struct Read {
    /// ID of the role, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Name of the role
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Update a role; given policies and identities are added to the existing ones
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl role update --name ops --policy-name writers
  weft acl role update --name ops --no-merge --policy-name writers      # instead of its other policies")]
pub(crate) struct Update {
    /// ID of the role, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Name of the role; with --id its new name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Description of the role
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    #[command(flatten)]
    grants: grants::Grants,
    /// Clear the role's fields that are not given, instead of adding to them
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl Role {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Create(create) => {
                let client = create.http.client(env)?;
                let body = body(create.name.clone(), create.description.clone(), &create.grants, RoleRow::default())?;
                let made = client.put("/v1/acl/role").json(body).read_json().await;
                show::print(create.format, &made.context("Failed to create new role")?, show::role)
            }
            Self::Delete(delete) => {
                let client = delete.http.client(env)?;
                let id = arguments::resolve_id(&client, NOUN, (delete.id.as_deref(), delete.name.as_deref())).await?;
                let gone = client.delete(arguments::api_path("role", &id)).send().await;
                gone.context(format!("Error deleting role {id:?}"))?;
                output::finish(&format!("Role {id:?} deleted successfully"))
            }
            Self::List(list) => {
                let all = list.http.client(env)?.get("/v1/acl/roles").read_json().await;
                show::print_named(
                    list.format,
                    &all.context("Failed to retrieve the role list")?,
                    |row: &RoleRow| &row.name,
                    show::role,
                )
            }
            Self::Read(read) => {
                let client = read.http.client(env)?;
                let id = arguments::resolve_id(&client, NOUN, (read.id.as_deref(), read.name.as_deref())).await?;
                let found = client.get(arguments::api_path("role", &id)).read_json().await;
                show::print(read.format, &found.context(format!("Error reading role {id:?}"))?, show::role)
            }
            Self::Update(update) => update.run(env).await,
        }
    }
}

impl Update {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let id = arguments::resolve_id(&client, NOUN, (self.id.as_deref(), self.name.as_deref())).await?;
        let path = arguments::api_path("role", &id);
        let doing = format!("Error updating role {id:?}");
        let former: RoleRow = client.get(&path).read().await.context(&doing)?;
        let name = self.name.clone().unwrap_or_else(|| former.name.clone());
        let kept = if self.no_merge { RoleRow::default() } else { former };
        let body = body(name, self.description.clone(), &self.grants, kept)?;
        let made = client.put(&path).json(body).read_json().await.context(&doing)?;
        show::print(self.format, &made, show::role)
    }
}

/// The role with the given permissions after those of `kept`.
fn body(name: String, description: Option<String>, grants: &grants::Grants, kept: RoleRow) -> Result<Value, Failure> {
    let (former, given) = (kept.identities, grants.identities()?);
    Ok(json!(RoleBody {
        name,
        description: description.unwrap_or(kept.description),
        policies: grants::merged(kept.policies, grants.policies(), true),
        service_identities: grants::merged(former.service_identities, given.service_identities, true),
        node_identities: grants::merged(former.node_identities, given.node_identities, true),
        templated_policies: grants::merged(former.templated_policies, given.templated_policies, true),
        ..RoleBody::default()
    }))
}
