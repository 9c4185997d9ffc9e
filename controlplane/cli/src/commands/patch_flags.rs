//! The flags of `weft config patch` and `weft services patch`.

use serde_json::Value;
use weft_policy::patch::Patch;

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("edits").args(["set", "insert", "remove"]).required(true).multiple(true)))]
pub(super) struct PatchFlags {
    /// Give a field a value, parsed as JSON or else as a string; may be given several times
    #[arg(long, value_name = "POINTER=VALUE", value_parser = assignment)]
    set: Vec<(String, Value)>,
    /// Then insert an element into a list, where the position "-" is the end; may be given several times
    #[arg(long, value_name = "POINTER=VALUE", value_parser = assignment)]
    insert: Vec<(String, Value)>,
    /// Then remove a field or an element; may be given several times
    #[arg(long, value_name = "POINTER")]
    remove: Vec<String>,
    /// Change nothing unless the content still has this digest, which "weft troubleshoot" prints
    #[arg(long, value_name = "DIGEST")]
    if_match: Option<String>,
}

impl PatchFlags {
    pub(super) fn patch(&self) -> Patch {
        Patch {
            if_match: self.if_match.clone(),
            set: self.set.clone(),
            insert: self.insert.clone(),
            remove: self.remove.clone(),
        }
    }
}

fn assignment(text: &str) -> Result<(String, Value), String> {
    let (pointer, value) = text.split_once('=').ok_or("expected POINTER=VALUE, such as /Protocol=http")?;
    match serde_json::from_str(value) {
        Err(error) if value.starts_with(['{', '[']) => Err(format!("the value is not valid JSON: {error}")),
        parsed => Ok((pointer.to_owned(), parsed.unwrap_or_else(|_| value.into()))),
    }
}
