//! `weft acl binding-rule`.

use clap::Subcommand;
use serde_json::{Map, Value, json};
use weft_api::wire::acl::RuleRow;
use weft_api::wire::acl_body::VariablesBody;

use super::{arguments, grants, show};
use crate::client::HttpFlags;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;

const NOUN: arguments::Noun<RuleRow> = ("binding rule", "binding-rules", |rule| [&rule.id, ""]);

/// Manage ACL binding rules, which grant roles, policies and identities to logins
#[derive(Debug, Subcommand)]
pub(crate) enum BindingRule {
    Create(Create),
    Delete(Delete),
    List(List),
    Read(Read),
    Update(Update),
}

/// The fields of a binding rule besides its auth method.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Fields {
    /// Description of the binding rule
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Type of the grant: service, node, role, policy or templated-policy
    #[arg(long, value_name = "TYPE")]
    bind_type: Option<String>,
    /// Name of the service, node, role, policy or template to grant; `${...}` inserts a value of the login
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
    /// With templated-policy: value of the template's variable
    #[arg(long, value_name = "Name=VALUE")]
    bind_vars: Option<String>,
    /// Expression that selects the logins [default: all]
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
}

impl Fields {
    fn set(&self, document: &mut Map<String, Value>) -> Result<(), Failure> {
        for (field, value) in [
            ("Description", &self.description),
            ("BindType", &self.bind_type),
            ("BindName", &self.bind_name),
            ("Selector", &self.selector),
        ] {
            grants::set(document, field, value.as_deref());
        }
        if let Some(given) = &self.bind_vars {
            let (name, value) = given.split_once('=').unwrap_or_default();
            if !name.eq_ignore_ascii_case("name") {
                return Err(Failure::new(format!("--bind-vars {given:?}: write Name=VALUE")));
            }
            document.insert("BindVars".to_owned(), json!(VariablesBody { name: value.to_owned() }));
        }
        Ok(())
    }
}

/// Create a binding rule
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft acl binding-rule create --method k8s --bind-type service --bind-name '${serviceaccount.name}'
  weft acl binding-rule create --method ci --bind-type role --bind-name ops --selector 'value.team == ops'")]
pub(crate) struct Create {
    /// Name of the auth method
    #[arg(long, value_name = "NAME")]
    method: String,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Delete a binding rule
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl binding-rule delete --id 0ec1bd0f")]
pub(crate) struct Delete {
    /// ID of the binding rule, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: String,
    #[command(flatten)]
    http: HttpFlags,
}

/// List binding rules
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl binding-rule list --method k8s")]
pub(crate) struct List {
    /// List only the binding rules of this auth method
    #[arg(long, value_name = "NAME")]
    method: Option<String>,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print a binding rule
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl binding-rule read --id 0ec1bd0f")]
pub(crate) struct Read {
    /// ID of the binding rule, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: String,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Update a binding rule; fields that are not given keep their values
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl binding-rule update --id 0ec1bd0f --selector 'value.team == dev'")]
pub(crate) struct Update {
    /// ID of the binding rule, or a unique prefix of it
    #[arg(long, value_name = "ID")]
    id: String,
    /// Clear the binding rule's fields that are not given
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl BindingRule {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::Create(create) => {
                let client = create.http.client(env)?;
                let mut document = Map::from_iter([("AuthMethod".to_owned(), json!(create.method))]);
                create.fields.set(&mut document)?;
                let made = client.put("/v1/acl/binding-rule").json(document.into()).read_json().await;
                show::print(create.format, &made.context("Failed to create new binding rule")?, show::binding_rule)
            }
            Self::Delete(delete) => {
                let client = delete.http.client(env)?;
                let id = arguments::resolve_id(&client, NOUN, (Some(&delete.id), None)).await?;
                let gone = client.delete(arguments::api_path("binding-rule", &id)).send().await;
                gone.context(format!("Error deleting binding rule {id:?}"))?;
                output::finish(&format!("Binding rule {id:?} deleted successfully"))
            }
            Self::List(list) => {
                let client = list.http.client(env)?;
                let all = client.get("/v1/acl/binding-rules").param_if("authmethod", list.method.as_deref());
                let all = all.read_json().await.context("Failed to retrieve the binding rule list")?;
                show::print_all(list.format, &all, show::binding_rule)
            }
            Self::Read(read) => {
                let client = read.http.client(env)?;
                let id = arguments::resolve_id(&client, NOUN, (Some(&read.id), None)).await?;
                let found = client.get(arguments::api_path("binding-rule", &id)).read_json().await;
                let found = found.context(format!("Error reading binding rule {id:?}"))?;
                show::print(read.format, &found, show::binding_rule)
            }
            Self::Update(update) => update.run(env).await,
        }
    }
}

impl Update {
    async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let id = arguments::resolve_id(&client, NOUN, (Some(&self.id), None)).await?;
        let path = arguments::api_path("binding-rule", &id);
        let doing = format!("Error updating binding rule {id:?}");
        let mut document = client.get(&path).fetch().await.context(&doing)?.as_object().cloned().unwrap_or_default();
        document.retain(|field, _| !self.no_merge || ["ID", "AuthMethod"].contains(&field.as_str()));
        self.fields.set(&mut document)?;
        let made = client.put(&path).json(document.into()).read_json().await.context(&doing)?;
        show::print(self.format, &made, show::binding_rule)
    }
}
