//! `weft acl templated-policy`.

use std::collections::BTreeMap;

use clap::Subcommand;
use serde_json::json;
use weft_api::wire::acl::TemplateRow;
use weft_api::wire::acl_body::VariablesBody;

use super::show;
use crate::client::{HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context};
use crate::output::{FormatFlag, joined};

/// List, print and preview templated ACL policies
#[derive(Debug, Subcommand)]
pub(crate) enum TemplatedPolicy {
    List(List),
    Preview(Preview),
    Read(Read),
}

/// List templated policies
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl templated-policy list")]
pub(crate) struct List {
    #[command(flatten)]
    format: FormatFlag,
    #[command(flatten)]
    http: HttpFlags,
}

/// Print a templated policy
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl templated-policy read --name builtin/service")]
pub(crate) struct Read {
    /// Name of the templated policy
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

/// Preview the policy that a template generates
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  weft acl templated-policy preview --name builtin/service --var name:web")]
pub(crate) struct Preview {
    /// Name of the templated policy
    #[arg(long, value_name = "NAME")]
    name: String,
    /// Value of the template's variable
    #[arg(long, value_name = "name:VALUE")]
    var: Option<String>,
    #[command(flatten)]
    format: show::OutputFlags,
    #[command(flatten)]
    http: HttpFlags,
}

impl TemplatedPolicy {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        match self {
            Self::List(list) => {
                let all = list
                    .http
                    .client(env)?
                    .get("/v1/acl/templated-policies")
                    .read_json::<BTreeMap<String, TemplateRow>>()
                    .await;
                let all = all.context("Failed to list templated policies")?;
                list.format.print(&all, |all| joined(all.keys(), "\n"))
            }
            Self::Preview(preview) => {
                let client = preview.http.client(env)?;
                let name = preview.var.as_deref().map(|var| var.trim_start_matches("name:")).unwrap_or_default();
                let path = format!("/v1/acl/templated-policy/preview/{}", encode_segment(&preview.name));
                let policy = client.post(path).json(json!(VariablesBody { name: name.to_owned() })).read_json().await;
                let policy = policy.context("Failed to preview the templated policy")?;
                show::print(preview.format, &policy, show::policy)
            }
            Self::Read(read) => {
                let path = format!("/v1/acl/templated-policy/name/{}", encode_segment(&read.name));
                let template = read.http.client(env)?.get(path).read_json().await;
                let template = template.context("Failed to read the templated policy")?;
                show::print(
                    read.format,
                    &template,
                    |TemplateRow { template_name, description, template, .. }: &TemplateRow, _| {
                        format!("Name:         {template_name}\nDescription:  {description}\n{template}")
                    },
                )
            }
        }
    }
}
