//! Reads arguments that may come from a file or standard input, and finds the IDs of ACL objects.

use std::path::Path;

use serde::de::DeserializeOwned;
use weft_model::acl::Rules;

use crate::client::{Client, encode_segment};
use crate::failure::{Context, Failure};
use crate::input;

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
    let hint = match Path::new(given).is_file() {
        true => format!("\nWrite @{given} to read the file."),
        false => String::new(),
    };
    let title = given.strip_prefix('@').unwrap_or("the rules");
    Err(Failure::new(format!("failed to parse {title}: {}{hint}", faults.to_string().trim_end())))
}

/// A kind of ACL object: its name in texts, the last segment of the path of its list, and the ID and the name in a row.
pub(super) type Noun<T> = (&'static str, &'static str, fn(&T) -> [&str; 2]);

/// Finds the ID of an ACL object by its ID, a unique prefix of its ID, or its name.
pub(super) async fn resolve_id<T: DeserializeOwned>(
    client: &Client,
    (noun, list, id_and_name): Noun<T>,
    given: (Option<&str>, Option<&str>),
) -> Result<String, Failure> {
    let (id, name) = given;
    let (field, wanted) = match (id, name) {
        (Some(id), _) if id.len() == 36 => return Ok(id.to_owned()),
        (Some(id), _) => ("id", id),
        (None, Some(name)) => ("name", name),
        (None, None) => return Err(Failure::new(format!("Must specify the {noun} by --id or --name"))),
    };
    let all = client.get(format!("/v1/acl/{list}")).read::<Vec<T>>().await;
    let all = all.context(format!("Error determining {noun} ID"))?;
    let fits = |[id, name]: &[&str; 2]| if field == "id" { id.starts_with(wanted) } else { *name == wanted };
    let found: Vec<_> = all.iter().map(id_and_name).filter(fits).collect();
    match found.as_slice() {
        [[id, _]] => Ok((*id).to_owned()),
        [] => Err(Failure::new(format!("Error determining {noun} ID: No such {noun} with {field} {wanted}"))),
        _ => Err(Failure::new(format!("Error determining {noun} ID: {wanted} matches several"))),
    }
}

/// The API path of an ACL object.
pub(super) fn api_path(noun: &str, id: &str) -> String {
    format!("/v1/acl/{noun}/{}", encode_segment(id))
}
