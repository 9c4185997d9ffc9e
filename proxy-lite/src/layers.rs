//! Tests that the modules of this crate have no circle of imports. The order of the modules is that of their table in
//! `docs/ARCHITECTURE.md`, so the table is complete, too.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

/// The modules in the first column of the table.
fn documented(root: &Path) -> Vec<String> {
    let page = fs::read_to_string(root.join("../docs/ARCHITECTURE.md")).unwrap();
    let (_, table) = page.split_once("| path below `proxy-lite/src` |").unwrap();
    let cells = table.lines().skip(2).map_while(|row| row.split('|').nth(1));
    let paths = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    paths.map(|path| path.trim_end_matches('/').trim_end_matches(".rs").to_owned()).collect()
}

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
fn a_module_only_imports_those_after_it_in_the_table() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (order, src) = (documented(root), root.join("src"));
    let (mut found, mut wrong) = (vec![false; order.len()], Vec::new());
    for file in files(src.clone()) {
        let path = file.strip_prefix(&src).unwrap().with_extension("");
        let module = path.iter().next().unwrap().to_str().unwrap();
        if matches!(module, "lib" | "layers") {
            continue;
        }
        let position = order.iter().position(|name| name == module);
        let position = position.unwrap_or_else(|| panic!("{module} is missing in the table of docs/ARCHITECTURE.md"));
        found[position] = true;
        let imported = imports(&fs::read_to_string(&file).unwrap(), path.iter().filter(|name| *name != "mod").count());
        let upwards = imported.into_iter().filter(|name| !order[position..].contains(name));
        wrong.extend(upwards.map(|name| format!("{} imports {name}", path.display())));
    }
    assert!(wrong.is_empty(), "imports against the order of the table in docs/ARCHITECTURE.md: {wrong:#?}");
    assert!(!found.contains(&false), "the table in docs/ARCHITECTURE.md names a module that does not exist");
}

#[test]
fn each_form_of_an_import_is_found() {
    let source = "use crate::a::{X, Y};\nuse crate::{b, c::{X, Y}};\nuse super::super::d;\n\
                  use super::x;\ncrate::e::f(); // crate::y";
    assert_eq!(imports(source, 2), ["a", "b", "c", "d", "e"]);
}
