//! `weft acl policy`.

use clap::Subcommand;
use serde_json::{Value, json};
use weft_api::wire::acl::PolicyRow;
use weft_api::wire::acl_body::PolicyBody;

use super::{arguments, legacy, show};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;

const NOUN: arguments::Noun<PolicyRow> = ("policy", "policies", |policy| [&policy.id, &policy.name]);

/// Manage ACL policies, which are named sets of rules
#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    Create(Create),
    Delete(Delete),
    List(List),
    Read(Read),
    Update(Update),
}

/// Create a policy
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl policy create --name readers --rules 'key_prefix \"\" { policy = \"read\" }'
  weft acl policy create --name readers --rules @rules.hcl")]
pub(crate) struct Create {
    /// Name of the policy
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    legacy: legacy::PolicyCreateFlags,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// The fields of an ACL policy besides its name.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Fields {
    /// Description of the policy
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// ACL rules: the text itself, @FILE, or `-` for standard input
    #[arg(long, value_name = "RULES")]
    rules: Option<String>,
    /// Limit the policy to this datacenter; may be given several times
    #[arg(long, value_name = "NAME")]
    valid_datacenter: Vec<String>,
}

impl Fields {
    /// The policy with this name, and with the former values of the fields that are not given.
    fn body(&self, name: String, former: PolicyRow) -> Result<Value, Failure> {
        let rules = self.rules.as_deref().map(arguments::rules).transpose()?.or(former.rules).unwrap_or_default();
        let datacenters = Some(self.valid_datacenter.clone()).filter(|given| !given.is_empty());
        let datacenters = datacenters.or(former.datacenters.flatten()).unwrap_or_default();
        let description = self.description.clone().unwrap_or(former.description);
        Ok(json!(PolicyBody { name, description, rules, datacenters, ..PolicyBody::default() }))
    }
}

/// Delete a policy; tokens with this policy lose its permissions
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl policy delete --name readers")]
pub(crate) struct Delete {
    #[command(flatten)]
    selector: PolicySelector,
    #[command(flatten)]
    http: HttpFlags,
}

/// Selects a policy.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct PolicySelector {
    /// ID of the policy, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Name of the policy
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
}

impl PolicySelector {
    async fn id(&self, client: &crate::client::Client) -> Result<String, Failure> {
        arguments::resolve_id(client, NOUN, (self.id.as_deref(), self.name.as_deref())).await
    }
}

/// List policies
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl policy list --format json")]
pub(crate) struct List {
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print a policy
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl policy read --name global-management")]
pub(crate) struct Read {
    #[command(flatten)]
    selector: PolicySelector,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Update a policy; fields that are not given keep their values
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl policy update --name readers --rules @rules.hcl")]
pub(crate) struct Update {
    /// ID of the policy, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Name of the policy; with --id its new name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    fields: Fields,
    /// Clear the policy's fields that are not given
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl Policy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Create(create) => {
                create.legacy.refuse()?;
                let client = create.http.client(env)?;
                let body = create.fields.body(create.name.clone(), PolicyRow::default())?;
                let made = client.put("/v1/acl/policy").json(body).read_json().await;
                show::print(create.format, &made.context("Failed to create new policy")?, show::policy)
            }
            Self::Delete(delete) => {
                let client = delete.http.client(env)?;
                let id = delete.selector.id(&client).await?;
                let gone = client.delete(arguments::api_path("policy", &id)).send().await;
                gone.context(format!("Error deleting policy {id:?}"))?;
                output::finish(&format!("Policy {id:?} deleted successfully"))
            }
            Self::List(list) => {
                let all = list.http.client(env)?.get("/v1/acl/policies").read_json().await;
                show::print_named(
                    list.format,
                    &all.context("Failed to retrieve the policy list")?,
                    |row: &PolicyRow| &row.name,
                    show::policy,
                )
            }
            Self::Read(read) => {
                let client = read.http.client(env)?;
                let id = read.selector.id(&client).await?;
                let found = client.get(arguments::api_path("policy", &id)).read_json().await;
                show::print(read.format, &found.context(format!("Error reading policy {id:?}"))?, show::policy)
            }
            Self::Update(update) => update.run(env).await,
        }
    }
}

impl Update {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let id = arguments::resolve_id(&client, NOUN, (self.id.as_deref(), self.name.as_deref())).await?;
        let path = arguments::api_path("policy", &id);
        let doing = format!("Error updating policy {id:?}");
        let former: PolicyRow = client.get(&path).read().await.context(&doing)?;
        let name = self.name.clone().unwrap_or_else(|| former.name.clone());
        let body = self.fields.body(name, if self.no_merge { PolicyRow::default() } else { former })?;
        let made = client.put(&path).json(body).read_json().await.context(&doing)?;
        show::print(self.format, &made, show::policy)
    }
}
