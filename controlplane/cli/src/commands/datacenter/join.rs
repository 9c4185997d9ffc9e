//! `weft datacenter join`.

use serde_json::Value;
use weft_model::config_entry::KINDS;

use super::OVERVIEW;
use crate::client::{Client, HttpFlags, encode_segment};
use crate::env::Env;
use crate::failure::{CommandResult, Context, DONE, Failure};
use crate::output::{self, plain};

/// Make a datacenter that has data of its own a secondary of its primary_datacenter
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  weft datacenter join --dry-run\n  weft datacenter join --import\n  weft datacenter join --discard"
)]
#[command(group = clap::ArgGroup::new("choice").required(true).multiple(true))]
#[allow(clippy::doc_markdown, reason = "the comment is the help text")]
pub(crate) struct Join {
    /// List what the primary's data would replace, and change nothing
    #[arg(long, group = "choice", conflicts_with_all = ["import", "discard"])]
    dry_run: bool,
    /// First write the config entries and intentions to the primary, without overwriting any there
    #[arg(long, group = "choice")]
    import: bool,
    /// ACL token of the primary for --import [default: that of --token]
    #[arg(long, value_name = "TOKEN", requires = "import")]
    import_token: Option<String>,
    /// Join although data of this datacenter is replaced; `weft datacenter set-aside` shows it afterwards
    #[arg(long, group = "choice")]
    discard: bool,
    #[command(flatten)]
    http: HttpFlags,
}

impl Join {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let client = self.http.client(env)?;
        let overview = client.get(OVERVIEW).fetch().await.context("Error reading the datacenters")?;
        let (own, primary) = (plain(&overview["Datacenter"]), plain(&overview["ConfiguredPrimary"]));
        if overview["Role"] == "secondary" {
            output::print(&format!("Datacenter {own} is a secondary of {} already", plain(&overview["Primary"])))?;
            return Ok(DONE);
        }
        if primary == own {
            return Err(Failure::new(format!(
                "Error joining: the servers of {own} name no other datacenter as the primary. Run this command in the \
                 datacenter that joins, after restarting its servers with --primary-token or primary_datacenter"
            )));
        }
        let entries = config_entries(&client).await?;
        let acls = ["Policies", "Roles", "Tokens"].map(|key| overview["OwnData"][key].as_u64().unwrap_or(0));
        let [policies, roles, tokens] = acls;
        let acl_line = format!("{policies} ACL policies, {roles} roles and {tokens} global tokens");
        let acl_line = (acls != [0; 3]).then_some(acl_line);
        let policy = default_policy(&client).await?;
        let policy_line = format!("the default intention policy, {policy}");
        if self.dry_run {
            let domain = "the trust domain: all certificates are issued again".to_owned();
            let lines: Vec<_> = entries.iter().map(name).chain(acl_line).chain([policy_line, domain]).collect();
            output::print(&format!("The data of {primary} would replace:\n  {}", lines.join("\n  ")))?;
            return Ok(DONE);
        }
        if self.import {
            let there = self
                .http
                .client(env)?
                .in_datacenter(&primary)
                .with_token("--import-token", self.import_token.as_deref());
            let policy_line = (default_policy(&there).await? != policy).then_some(policy_line);
            let left: Vec<_> = import(&there, entries).await?.into_iter().chain(acl_line).chain(policy_line).collect();
            if !left.is_empty() && !self.discard {
                return Err(Failure::new(format!(
                    "Not joined, because this could not be imported:\n  {}\nRun the command with --import --discard to \
                     join without it.",
                    left.join("\n  ")
                )));
            }
        }
        client.post("/v1/weft/federation/join").send().await.context("Error joining")?;
        output::print(&format!("Datacenter {own} is a secondary of {primary}"))?;
        Ok(DONE)
    }
}

async fn default_policy(client: &Client) -> Result<String, Failure> {
    let answer = client.get("/v1/weft/operator/default-policy").fetch().await;
    Ok(plain(&answer.context("Error reading the default intention policy")?["DefaultPolicy"]))
}

/// The config entries of all kinds.
async fn config_entries(client: &Client) -> Result<Vec<Value>, Failure> {
    let mut all = Vec::new();
    for kind in KINDS {
        let listed = client.get(format!("/v1/config/{}", kind.name)).fetch().await;
        let listed = listed.context(format!("Error listing config entries for kind {:?}", kind.name))?;
        all.extend(listed.as_array().into_iter().flatten().cloned().map(writable));
    }
    Ok(all)
}

/// A config entry without the fields that servers set, which a write would refuse.
fn writable(mut entry: Value) -> Value {
    if let Some(fields) = entry.as_object_mut() {
        fields.retain(|key, _| !matches!(key.as_str(), "CreateIndex" | "ModifyIndex" | "Status"));
    }
    let sources = entry.get_mut("Sources").and_then(Value::as_array_mut).into_iter().flatten();
    sources.filter_map(Value::as_object_mut).for_each(|source| source.retain(|key, _| !key.starts_with("Legacy")));
    entry
}

fn name(entry: &Value) -> String {
    format!("{}/{}", plain(&entry["Kind"]), plain(&entry["Name"]))
}

/// Writes the entries that the primary lacks, and returns why the others are not there. An entry may depend on a later
/// one, so refused entries are tried again as long as others succeed.
async fn import(primary: &Client, mut entries: Vec<Value>) -> Result<Vec<String>, Failure> {
    loop {
        let (count, mut left, mut reasons) = (entries.len(), Vec::new(), Vec::new());
        for entry in entries {
            let path = format!("/v1/config/{}/{}", plain(&entry["Kind"]), encode_segment(&plain(&entry["Name"])));
            let there = primary.get(path).fetch_optional().await.context("Error reading from the primary")?;
            let reason = match there.map(writable) {
                Some(there) if there == entry => continue,
                Some(_) => "the primary has another entry with this name".to_owned(),
                None => match primary.put("/v1/config").param("cas", "0").json(entry.clone()).send().await {
                    Ok(answer) if answer.is_true() => {
                        output::print(&format!("Imported {}", name(&entry)))?;
                        continue;
                    }
                    Ok(_) => "the primary has got an entry with this name meanwhile".to_owned(),
                    Err(error) => error.to_string(),
                },
            };
            reasons.push(format!("{}: {reason}", name(&entry)));
            left.push(entry);
        }
        if left.is_empty() || left.len() == count {
            return Ok(reasons);
        }
        entries = left;
    }
}
