//! `weft acl templated-policy`.

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::json;
use weft_api::wire::acl::TemplateRow;
use weft_client::encode_segment;
use weft_client::env::Env;
use weft_client::failure::{CommandResult, Context};
use weft_host::documents::acl::VariablesBody;

use super::object::AclFlags;
use super::show;
use crate::output::{QueryFlags, joined};

/// List, print and preview templated ACL policies
#[derive(Debug, Subcommand)]
pub(crate) enum TemplatedPolicy {
    /// List templated policies
    #[command(after_help = "Examples:\n  weft acl templated-policy list")]
    List(QueryFlags),
    /// Preview the policy that a template generates
    #[command(after_help = "Examples:\n  weft acl templated-policy preview --name builtin/service --var name:web")]
    Preview {
        /// Name of the templated policy
        #[arg(long, value_name = "NAME")]
        name: String,
        /// Value of the template's variable
        #[arg(long, value_name = "name:VALUE")]
        var: Option<String>,
        #[command(flatten)]
        flags: AclFlags,
    },
    /// Print a templated policy
    #[command(after_help = "Examples:\n  weft acl templated-policy read --name builtin/service")]
    Read {
        /// Name of the templated policy
        #[arg(long, value_name = "NAME")]
        name: String,
        #[command(flatten)]
        flags: AclFlags,
    },
}

impl TemplatedPolicy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::List(query) => {
                let names = |all: &BTreeMap<String, TemplateRow>| joined(all.keys(), "\n");
                query.print(env, "/v1/acl/templated-policies", "Failed to list templated policies", names).await
            }
            Self::Preview { name, var, flags } => {
                let client = flags.http.client(env)?;
                let path = format!("/v1/acl/templated-policy/preview/{}", encode_segment(name));
                let value = var.as_deref().map(|var| var.trim_start_matches("name:")).unwrap_or_default();
                let policy = client.post(path).json(json!(VariablesBody { name: value.to_owned() })).read_json().await;
                flags.print(&policy.context("Failed to preview the templated policy")?, show::policy)
            }
            Self::Read { name, flags } => {
                let path = format!("/v1/acl/templated-policy/name/{}", encode_segment(name));
                let found = flags.http.client(env)?.get(path).read_json::<TemplateRow>().await;
                flags.print(&found.context("Failed to read the templated policy")?, |row, _| {
                    format!("Name:         {}\nDescription:  {}\n{}", row.template_name, row.description, row.template)
                })
            }
        }
    }
}
