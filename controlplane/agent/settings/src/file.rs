//! Configuration files: JSON, HCL or TOML by extension. The files of a directory are read in the order of their names.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use serde_json::Value;
use weft_model::hcl::{self, Document, HclError};
use weft_model::{Faults, decode};

use super::keys::{ConfigSource, Origin};
use super::{FileFormat, toml};

/// The size limit of a configuration file in bytes. It is far above any real file, and ends the reading of devices such
/// as `/dev/zero`.
const BYTES_MAX: u64 = 64 << 20;

/// The longest parse error of a configuration file that is shown, in characters.
const TEXT_MAX: usize = 300;

const KINDS: &[(&str, FileFormat)] =
    &[("json", FileFormat::Json), ("hcl", FileFormat::Hcl), ("toml", FileFormat::Toml)];

fn parse(format: FileFormat, text: &str) -> Result<Document, HclError> {
    match format {
        // The parser tells JSON and HCL apart by the text.
        FileFormat::Json | FileFormat::Hcl => hcl::parse(text),
        FileFormat::Toml => toml::parse(text),
    }
}

/// The settings in all configuration files, in the order in which the files are read.
pub(super) fn read_all(paths: &[PathBuf], format: Option<FileFormat>, faults: &mut Faults) -> Vec<ConfigSource> {
    let mut files = Vec::new();
    for path in paths {
        match expand(path, format) {
            Ok(found) => files.extend(found),
            Err(error) => faults.say(format!("{}: {error}", path.display())),
        }
    }
    files.iter().filter_map(|file| read(file, format).map_err(|fault| faults.say(fault)).ok()).collect()
}

/// The settings in environment variables.
pub(super) fn variables(variables: &[(String, String)], faults: &mut Faults) -> Vec<ConfigSource> {
    let parsed = variables.iter().map(|(name, text)| settings(name.clone(), FileFormat::Hcl, text));
    parsed.filter_map(|settings| settings.map_err(|fault| faults.say(fault)).ok()).collect()
}

/// The settings given with `--hcl`.
pub(super) fn fragments(texts: &[String], faults: &mut Faults) -> Vec<ConfigSource> {
    let fragment = |text: &String| {
        let source = settings("--hcl".to_owned(), FileFormat::Hcl, text)?;
        Ok::<_, String>(ConfigSource { origin: Origin::File { name: "--hcl".to_owned(), places: None }, ..source })
    };
    let parsed = texts.iter().map(fragment);
    parsed.filter_map(|settings| settings.map_err(|fault| faults.say(fault)).ok()).collect()
}

/// The configuration file itself, or the files of a directory: those with a known extension, or all if the format is
/// given.
fn expand(path: &Path, format: Option<FileFormat>) -> std::io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| (format.is_some() || kind(file).is_some()) && !is_not_regular(file));
    files.sort();
    Ok(files)
}

/// Whether `file` is a directory, pipe or device; reading a pipe without a writer would block. Errors are left to the
/// later read, which reports them.
fn is_not_regular(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|metadata| !metadata.is_file())
}

/// Reads a configuration file. Without `format`, the file's extension decides.
fn read(file: &Path, format: Option<FileFormat>) -> Result<ConfigSource, String> {
    let name = file.display().to_string();
    let format = format
        .or_else(|| kind(file))
        .ok_or_else(|| format!("{name}: unknown file type: expected .json, .hcl or .toml, or set --config-format"))?;

    let bytes = bounded(file).map_err(|error| format!("{name}: {error}"))?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(format!("{name}: file is too large: a configuration file has at most {} MiB", BYTES_MAX >> 20));
    }
    let text = decode::text(&bytes).map_err(|error| format!("{name}: {error}"))?;

    // Consul accepts an empty JSON file, which may be a truncated one.
    if format == FileFormat::Json && text.trim().is_empty() {
        let warnings = vec![format!("{name}: file is empty: JSON without settings is {{}}")];
        return Ok(ConfigSource { warnings, ..settings(name, format, "{}")? });
    }
    settings(name, format, &text)
}

fn bounded(file: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(file)?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn settings(name: String, format: FileFormat, text: &str) -> Result<ConfigSource, String> {
    let document = parse(format, text).map_err(|error| format!("{name}: {}", shortened(&error)))?;
    let warnings = hcl::warnings(text, &document).iter().map(|warning| format!("{name}: {warning}")).collect();
    let Document { value, places } = document;
    match value {
        Value::Object(values) => {
            Ok(ConfigSource { origin: Origin::File { name, places: Some(places) }, values, warnings })
        }
        Value::Null | Value::Array(_) | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            Err(format!("{name}: expected keys and values at the top"))
        }
    }
}

/// Cuts a long parse error: some parsers quote the whole faulty text.
fn shortened(error: &HclError) -> String {
    let text = error.to_string();
    match text.char_indices().nth(TEXT_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

fn kind(file: &Path) -> Option<FileFormat> {
    let ending = file.extension()?.to_str()?;
    KINDS.iter().find(|(known, _)| ending.eq_ignore_ascii_case(known)).map(|(_, format)| *format)
}
