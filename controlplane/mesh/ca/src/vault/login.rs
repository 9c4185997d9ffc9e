//! The setting `AuthMethod`: a login with one of Vault's auth methods.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use weft_model::secret::Secret;

use super::settings::{has_content, path};
use crate::config::keys::{spelled, text};

/// A field of a login request.
struct Field {
    name: &'static str,
    /// The parameter that names a file with the field's value.
    file_param: Option<&'static str>,
    absent: Absent,
}

/// What it means if neither the value nor the file of a field is configured.
enum Absent {
    Refused,
    Omitted,
    File(&'static str),
}

const ROLE: Field = Field { name: "role", file_param: None, absent: Absent::Refused };
const POD_TOKEN: Absent = Absent::File("/var/run/secrets/kubernetes.io/serviceaccount/token");

const METHODS: [(&str, [Field; 2]); 3] = [
    (
        "approle",
        [
            Field { name: "role_id", file_param: Some("role_id_file_path"), absent: Absent::Refused },
            Field { name: "secret_id", file_param: Some("secret_id_file_path"), absent: Absent::Omitted },
        ],
    ),
    ("jwt", [ROLE, Field { name: "jwt", file_param: Some("path"), absent: Absent::Refused }]),
    ("kubernetes", [ROLE, Field { name: "jwt", file_param: Some("token_path"), absent: POD_TOKEN }]),
];

/// A request to `auth/<mount_path>/login`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub mount_path: String,
    pub fields: BTreeMap<&'static str, Param>,
}

/// The source of a field's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Param {
    Text(Secret),
    /// A file on the server, which is read for each login.
    File(String),
}

impl Login {
    pub(super) fn read(value: &Value) -> Result<Self, String> {
        let block = read_block("AuthMethod", Some(value), &["Type", "MountPath", "Params"])?;
        let kind = text("AuthMethod.Type", block.get("Type").ok_or("AuthMethod.Type: is required")?)?;
        let Some((_, known)) = METHODS.into_iter().find(|(name, _)| *name == kind) else {
            let supported = METHODS.map(|(name, _)| name).join(", ");
            return Err(format!("AuthMethod.Type: {kind:?} is not supported: expected one of {supported}"));
        };

        let names: Vec<_> = known.iter().flat_map(|field| [Some(field.name), field.file_param]).flatten().collect();
        let params = read_block("AuthMethod.Params", block.get("Params").copied(), &names)?;
        let param = |name: &str| params.get(name).map(|value| text(&format!("AuthMethod.Params.{name}"), value));

        let mut fields = BTreeMap::new();
        for Field { name, file_param, absent } in known {
            let source = match (param(name).transpose()?, file_param.and_then(param).transpose()?, absent) {
                (Some(value), _, _) => Param::Text(value.as_str().into()),
                (None, Some(file), _) => Param::File(file),
                (None, None, Absent::File(file)) => Param::File(file.to_owned()),
                (None, None, Absent::Omitted) => continue,
                (None, None, Absent::Refused) => return Err(format!("AuthMethod.Params.{name}: is required")),
            };
            fields.insert(name, source);
        }

        let mount_path = block.get("MountPath").map(|value| path("AuthMethod.MountPath", value)).transpose()?;
        Ok(Self { mount_path: mount_path.unwrap_or(kind), fields })
    }
}

/// The values of a block that have content, by the canonical spelling of their keys.
fn read_block<'a>(
    place: &str,
    block: Option<&'a Value>,
    keys: &[&'static str],
) -> Result<BTreeMap<&'static str, &'a Value>, String> {
    let block = block.map(|block| object(block).ok_or_else(|| format!("{place}: expected one block"))).transpose()?;
    let mut values = BTreeMap::new();
    for (key, value) in block.into_iter().flatten().filter(|(_, value)| has_content(value)) {
        let unknown = || format!("{place}: {key:?} is not supported: expected one of {}", keys.join(", "));
        if values.insert(spelled(keys, key).ok_or_else(unknown)?, value).is_some() {
            return Err(format!("{place}: {key:?} is given twice"));
        }
    }
    Ok(values)
}

/// HCL writes a block as a list of one.
fn object(value: &Value) -> Option<&Map<String, Value>> {
    if let Some([block]) = value.as_array().map(Vec::as_slice) { block.as_object() } else { value.as_object() }
}
