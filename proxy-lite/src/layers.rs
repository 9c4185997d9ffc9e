//! Tests that the modules of this crate have no circle of imports.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

/// A module imports only those after it.
const ORDER: &[&str] = &[
    "run",
    "proxy",
    "hot_restart",
    "admin",
    "reports",
    "prober",
    "state",
    "certificate",
    "xds",
    "refresh",
    "worker",
    "demand",
    "tcp_proxy",
    "request",
    "listener",
    "lifecycle",
    "upstream",
    "gate",
    "conn",
    "clients",
    "fuzz",
    "http2",
    "http1",
    "stats",
    "config",
    "routes",
    "access_log",
    "tls",
    "inspect",
    "filter",
    "matcher",
    "address",
    "decode",
    "control_plane",
    "receive_budget",
    "buffer",
    "clock",
    "ids",
    "seldom",
];

fn files(path: PathBuf) -> Vec<PathBuf> {
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

/// The first names of the paths from the crate's root in a file that is `depth` modules below the root.
fn imports(source: &str, depth: usize) -> Vec<String> {
    let code = Regex::new("//.*").unwrap().replace_all(source, "");
    // Inside a module of tests, `super` is one level less.
    let paths = Regex::new(&format!(r"(?m)(?:\bcrate::|^use (?:super::){{{depth}}})(\{{[^;]*|\w+)")).unwrap();
    let inner = Regex::new(r"::\{[^}]*\}|::\w+").unwrap();
    let lists = paths.captures_iter(&code).map(|found| inner.replace_all(&found[1], "").into_owned());
    let names = |list: String| -> Vec<_> {
        list.split(',').map(|name| name.trim_matches(['{', '}', ' ', '\n']).to_owned()).collect()
    };
    lists.flat_map(names).filter(|name| !name.is_empty()).collect()
}

#[test]
fn a_module_only_imports_those_after_it() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut found = vec![false; ORDER.len()];
    let mut wrong = Vec::new();
    for file in files(src.clone()) {
        let path = file.strip_prefix(&src).unwrap().with_extension("");
        let module = path.iter().next().unwrap().to_str().unwrap();
        if matches!(module, "lib" | "layers") {
            continue;
        }
        let position = ORDER.iter().position(|name| *name == module);
        let position = position.unwrap_or_else(|| panic!("{module} is missing in ORDER"));
        found[position] = true;
        let imported = imports(&fs::read_to_string(&file).unwrap(), path.iter().filter(|name| *name != "mod").count());
        let upwards = imported.into_iter().filter(|name| !ORDER[position..].contains(&name.as_str()));
        wrong.extend(upwards.map(|name| format!("{} imports {name}", path.display())));
    }
    assert!(wrong.is_empty(), "imports against ORDER: {wrong:#?}");
    assert!(!found.contains(&false), "ORDER names a module that does not exist");
}

#[test]
fn each_form_of_an_import_is_found() {
    let source = "use crate::a::{X, Y};\nuse crate::{b, c::{X, Y}};\nuse super::super::d;\n\
                  use super::x;\ncrate::e::f(); // crate::y";
    assert_eq!(imports(source, 2), ["a", "b", "c", "d", "e"]);
}
