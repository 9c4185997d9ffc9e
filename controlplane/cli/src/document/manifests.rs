//! Reads the objects in Kubernetes manifests, as YAML or JSON.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use weft_client::failure::{Context, Failure};
use weft_client::input;

use super::entries::has_extension;
use super::{title, yaml};

/// Adds the objects of a file, of standard input (`-`), or of the manifests below a folder in the order of their names.
pub(crate) fn load(path: &str, objects: &mut Vec<Value>) -> Result<(), Failure> {
    let unreadable = format!("cannot read {}", title(path));
    if !Path::new(path).is_dir() {
        return parse(title(path), &input::text(path).context(unreadable)?, objects);
    }

    let mut paths = BTreeSet::new();
    for entry in std::fs::read_dir(path).context(&unreadable)? {
        let entry = entry.context(&unreadable)?;
        let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
        if !is_hidden && (entry.path().is_dir() || has_extension(entry.path(), &["yaml", "yml", "json"])) {
            paths.insert(entry.path().to_string_lossy().into_owned());
        }
    }
    paths.iter().try_for_each(|path| load(path, objects))
}

fn parse(title: &str, text: &str, objects: &mut Vec<Value>) -> Result<(), Failure> {
    for document in yaml::parse(text).context(format!("failed to parse {title}"))? {
        let place = format!("{title}:{}", document.places.at.line);
        add(document.value, &place, objects)?;
    }
    Ok(())
}

/// Adds an object, or the items of a list. Anything else is an error, because it may be a damaged policy.
fn add(mut value: Value, place: &str, objects: &mut Vec<Value>) -> Result<(), Failure> {
    if value["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) && value["items"].is_array() {
        value = value["items"].take();
    }
    if let Value::Array(items) = value {
        return items.into_iter().try_for_each(|item| add(item, place, objects));
    }

    if !value["apiVersion"].is_string() || !value["kind"].is_string() {
        return Err(Failure::new(format!("{place}: expected a Kubernetes object with apiVersion and kind")));
    }
    objects.push(value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_are_read_as_people_save_them() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, bytes: &[u8]| std::fs::write(folder.path().join(name), bytes).unwrap();
        write(
            "a.yaml",
            "\u{feff}# two\r\n---\r\napiVersion: v1\r\nkind: A\r\n---\r\n---\r\n{apiVersion: v1, kind: B}\r\n"
                .as_bytes(),
        );
        write("b.json", b"{\n\t\"kind\": \"List\",\n\t\"items\": [{\"apiVersion\":\"v1\",\"kind\":\"C\"}]\n}");
        write("c.YML", &Vec::from_iter("\u{feff}apiVersion: v1\nkind: D".encode_utf16().flat_map(u16::to_le_bytes)));
        write("README.md", b"not a manifest");

        let mut objects = Vec::new();
        load(folder.path().to_str().unwrap(), &mut objects).unwrap();
        assert_eq!(Vec::from_iter(objects.iter().filter_map(|object| object["kind"].as_str())), ["A", "B", "C", "D"]);

        let damaged = parse("x.yaml", "{apiVersion: v1, kind: A}\n---\nkind: AuthorizationPolicy", &mut objects);
        assert_eq!(damaged.unwrap_err().message, "x.yaml:3: expected a Kubernetes object with apiVersion and kind");
    }
}
