//! Reads the config entries of files and folders.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use weft_model::config_entry::namespaces;
use weft_model::txn::MARK;

use crate::commands::config::decode;
use crate::document;
use crate::failure::{Context, Failure, plain_io};

const EXTENSIONS: [&str; 3] = ["hcl", "json", "toml"];

/// The documents of config entries with their files, by `kind/name`.
pub(super) type Entries = BTreeMap<String, (String, Value)>;

/// What a folder contains, at any depth.
#[derive(Default)]
struct Found {
    files: Vec<String>,
    /// The real paths of the folders, so that a loop of links ends.
    folders: BTreeSet<PathBuf>,
    /// The links whose targets cannot be read. Each may be meant for a folder of entries.
    broken_links: Vec<String>,
    /// The folders below it that contain nothing, like a submodule that is not checked out.
    empty: Vec<PathBuf>,
}

/// Reads and validates all entries. The error lists the faults of all files. With `prunes`, a missing entry is deleted, so
/// no link may be broken.
pub(super) fn load(paths: &[String], namespace: &str, mark: Option<&str>, prunes: bool) -> Result<Entries, Failure> {
    let (mut files, mut entries, mut faults) = (Vec::new(), Entries::new(), Vec::new());
    for path in paths {
        if !Path::new(path).is_dir() {
            files.push(path.clone());
            continue;
        }
        let mut found = Found::default();
        find(Path::new(path), &mut found)?;
        faults.extend(found.files.is_empty().then(|| format!("no .hcl, .json or .toml file in {path}")));
        files.append(&mut found.files);
        for link in found.broken_links {
            if prunes { faults.push(link) } else { eprintln!("Warning: {link}") }
        }
        for folder in found.empty.iter().filter(|_| prunes) {
            let text = format!("the folder {} is empty, so its former entries would be pruned", folder.display());
            if folder.is_symlink() {
                faults.push(format!("{text}: remove the link"))
            } else {
                eprintln!("Warning: {text}")
            }
        }
    }
    for file in files {
        match entry(&file, namespace, mark) {
            Ok((name, document)) => {
                let other = entries.insert(name.clone(), (file.clone(), document));
                faults.extend(other.map(|(other, _)| format!("{other} and {file} both define {name}")));
            }
            Err(fault) => faults.push(fault.message),
        }
    }
    if faults.is_empty() { Ok(entries) } else { Err(Failure::new(faults.join("\n"))) }
}

/// Adds the files below a folder in the order of their names. Hidden files are skipped, and links are followed.
fn find(folder: &Path, found: &mut Found) -> Result<(), Failure> {
    if !found.folders.insert(folder.canonicalize().context(format!("cannot read {}", folder.display()))?) {
        return Ok(());
    }
    let listed = std::fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut listed = listed.context(format!("cannot read {}", folder.display()))?;
    listed.retain(|one| !one.file_name().as_encoded_bytes().starts_with(b"."));
    listed.sort_by_key(std::fs::DirEntry::file_name);
    for one in listed {
        let path = one.path();
        if path.is_dir() {
            find(&path, found)?;
            found.empty.extend(path.read_dir().is_ok_and(|mut inner| inner.next().is_none()).then_some(path));
        } else if path.extension().is_some_and(|end| EXTENSIONS.iter().any(|known| end.eq_ignore_ascii_case(known))) {
            found.files.push(path.to_string_lossy().into_owned());
        } else if let Err(error) = path.metadata() {
            found.broken_links.push(format!("cannot follow the link {}: {}", path.display(), plain_io(&error)));
        } else if path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("yaml") || end.eq_ignore_ascii_case("yml"))
        {
            eprintln!("Warning: skipping {}: config entries are read from .hcl, .json and .toml files", path.display());
        }
    }
    Ok(())
}

/// The `kind/name` and the document of the entry in a file.
fn entry(file: &str, namespace: &str, mark: Option<&str>) -> Result<(String, Value), Failure> {
    let mut document = document::load(file)?;
    namespaces::set_default(&mut document.value, namespace);
    let entry = decode(&document.value).map_err(|faults| document.refuse(&faults))?;
    let mut value = document.value;
    if let (Some(mark), Some(fields)) = (mark, value.as_object_mut()) {
        let mut meta = json!(entry.meta());
        meta[MARK] = mark.into();
        fields.retain(|key, _| !key.eq_ignore_ascii_case("meta"));
        fields.insert("Meta".to_owned(), meta);
    }
    Ok((format!("{}/{}", entry.kind().as_str(), entry.name()), value))
}
