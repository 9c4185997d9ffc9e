//! Reads arguments that may come from a file or standard input.

use std::path::Path;

use weft_client::failure::{Context, Failure};
use weft_client::input;
use weft_model::acl::Rules;

/// Returns the text of a command-line argument: `@file`, `-` for standard input, or the text itself.
pub(super) fn text(given: &str) -> Result<String, Failure> {
    if given == input::STDIN {
        return input::text(given).context("Failed to read stdin");
    }
    match given.strip_prefix('@') {
        Some(file) => input::text(file).context(format!("Failed to read file: {file}")),
        None => Ok(given.to_owned()),
    }
}

/// Reads a command-line argument that holds ACL rules, and checks them. Errors name the file.
pub(super) fn rules(given: &str) -> Result<String, Failure> {
    let text = text(given)?;
    let Err(faults) = Rules::parse(&text) else { return Ok(text) };
    let hint = if Path::new(given).is_file() { format!("\nWrite @{given} to read the file.") } else { String::new() };
    let title = given.strip_prefix('@').unwrap_or("the rules");
    Err(Failure::new(format!("failed to parse {title}: {}{hint}", faults.to_string().trim_end())))
}
