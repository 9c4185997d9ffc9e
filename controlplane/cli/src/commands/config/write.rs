//! `weft config write`.

use serde_json::Value;
use weft_model::Faults;
use weft_model::config_entry::{ConfigEntry, namespaces};

use super::CasFlags;
use crate::document;
use crate::env::Env;
use crate::failure::{CommandResult, Context, Failure};
use crate::output;
use crate::wait::CutFlags;

/// Create or replace a config entry
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  weft config write web.hcl
  weft config read --kind service-defaults --name web | jq '.Protocol=\"http\"' | weft config write -
  weft config write --cas --modify-index 42 web.hcl

A file:
  Kind = \"service-intentions\"
  Name = \"api\"
  Sources = [
    { Name = \"web\", Action = \"allow\" },
    { Name = \"*\", Action = \"deny\" },
  ]")]
pub(crate) struct Write {
    /// File with the config entry, in JSON or HCL; "-" is standard input
    #[arg(value_name = "FILE")]
    file: String,
    #[command(flatten)]
    cas: CasFlags,
    #[command(flatten)]
    write: CutFlags,
}

/// Validates a config entry as the agent does.
pub(crate) fn validate(entry: &Value) -> Result<(), Faults> {
    decode(entry).map(drop)
}

/// Decodes and validates a config entry as the agent does.
pub(crate) fn decode(entry: &Value) -> Result<ConfigEntry, Faults> {
    let entry = ConfigEntry::decode(entry.clone()).map_err(|error| error.faults())?;
    entry.validate().map(|()| entry)
}

impl Write {
    pub(crate) async fn run(&self, env: &Env) -> CommandResult {
        let (mut entry, client) = (document::load(&self.file)?, self.write.client(env)?);
        namespaces::set_default(&mut entry.value, client.namespace());
        let kind = document::text(&entry.value, "Kind").ok_or_else(|| {
            Failure::new(
                "Failed to decode config entry input: Payload does not contain a kind/Kind key at the top level",
            )
        })?;
        // Kinds with only one entry need no name.
        let decoded = ConfigEntry::decode(entry.value.clone()).ok();
        let name = document::text(&entry.value, "Name").filter(|name| !name.is_empty());
        let title = format!("{kind}/{}", decoded.as_ref().map(ConfigEntry::name).or(name).unwrap_or_default());
        let request = client.put("/v1/config").param_if("cas", self.cas.index().as_deref()).json(entry.value.clone());
        let answer = request.send().await.map_err(|error| entry.explain(&error, validate));
        let answer = answer.context(format!("Error writing config entry {title}"))?;
        if !answer.is_true() {
            return Err(Failure::new(format!("Config entry not updated: {title}")));
        }
        output::print(&format!("Config entry written: {title}"))?;
        self.write.finish(&client).await
    }
}
