//! The reference pages that are generated from the code. `UPDATE_GOLDEN=1` writes them; otherwise the tests compare them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use weft_model::config_entry::KINDS;
use weft_model::decode::shape::{Asked, Tracer};
use weft_model::feature::FEATURES;
use weft_model::settings::{About, Adoption, Release, Row, Scope, TABLE};
use weft_testkit::repository;

#[test]
fn the_page_of_fields_is_current() {
    let mut page = "The fields of each kind of [config entry](../config-entries.md), as the REST API spells them. Files may also use \
        snake_case. Each row lists the fields of one object: `[]` is an item of a list, and `*` a value of a map. Durations have \
        the type `any`, and are strings such as `\"5s\"`. The pages of each subject explain the fields, and [Fields that Consul does \
        not have](extra-fields.md) lists weft's additions.\n"
        .to_owned();
    for row in KINDS {
        write!(page, "\n## {}\n\n| object | fields |\n|---|---|\n", row.name).unwrap();
        add_objects(&mut page, row.kind.shape(), &[], "");
    }
    compare("config-entry-fields.md", "Fields of config entries", &page);
}

/// Adds a row for each object at or below `steps`, whose path the page writes as `path`.
fn add_objects(page: &mut String, shape: Tracer, steps: &[&'static str], path: &str) {
    let below = |step| [steps, &[step]].concat();
    match shape(steps).unwrap() {
        Asked::Plain(_) => {}
        Asked::List => add_objects(page, shape, &below(""), &format!("{path}[]")),
        Asked::Map => add_objects(page, shape, &below(""), &format!("{path}.*")),
        Asked::Fields(names) => {
            // Only servers set the first three fields. The aliases of a field differ in case and underscores only.
            let mut seen = BTreeSet::from(["legacy", "parsedfromcheck", "progress", "promotions"].map(str::to_owned));
            let names =
                Vec::from_iter(names.iter().copied().filter(|name| seen.insert(name.to_lowercase().replace('_', ""))));
            let fields =
                Vec::from_iter(names.iter().map(|&name| format!("`{name}` ({})", type_name(shape, &below(name)))));
            let object = if path.is_empty() { "the entry".to_owned() } else { format!("`{}`", &path[1..]) };
            writeln!(page, "| {object} | {} |", if fields.is_empty() { "none".to_owned() } else { fields.join(", ") })
                .unwrap();
            for name in names {
                add_objects(page, shape, &below(name), &format!("{path}.{name}"));
            }
        }
    }
}

fn type_name(shape: Tracer, steps: &[&'static str]) -> String {
    let item = || type_name(shape, &[steps, &[""]].concat());
    match shape(steps).unwrap() {
        Asked::Plain(schema) => schema["type"].as_str().unwrap_or("any").to_owned(),
        Asked::Fields(_) => "object".to_owned(),
        Asked::List => format!("list of {}", item()),
        Asked::Map => format!("map of {}", item()),
    }
}

#[test]
fn the_index_of_endpoints_is_current() {
    let mut page =
        "These endpoints are weft's additions to Consul's REST API. `GET /v1/openapi.json` describes the parameters, \
        bodies and statuses of all endpoints. The permission applies while [access control](../acl.md) is on; lists omit \
        what the token may not read.\n\n| endpoint | what it does | permission |\n|---|---|---|\n"
            .to_owned();
    let document = weft_api::openapi_document("");
    let mut paths = Vec::from_iter(document["paths"].as_object().unwrap());
    paths.sort_by_key(|(path, _)| *path);
    for (path, methods) in paths.into_iter().filter(|(path, _)| path.starts_with("/v1/weft/")) {
        for (method, operation) in methods.as_object().unwrap() {
            let [summary, permission] = ["summary", "x-weft-access"].map(|key| operation[key].as_str().unwrap());
            let permission = if permission.is_empty() { "none" } else { permission };
            writeln!(page, "| `{} {path}` | {summary} | {permission} |", method.to_uppercase()).unwrap();
        }
    }
    compare("weft-api.md", "Endpoints below /v1/weft", &page);
}

#[test]
fn the_table_of_feature_levels_is_current() {
    let mut page = "A cluster writes a new data format only when its feature level has reached the level of the format. \
        [Upgrade](../upgrade.md#feature-levels-and-rollback) says when the level rises, and the [upgrade notes](upgrade-notes.md) \
        give the highest level of each release.\n\n| level | what the cluster can store from this level on |\n|---|---|\n\
        | 0 | everything that no other row names |\n"
        .to_owned();
    for features in FEATURES.chunk_by(|one, next| one.level == next.level) {
        let names = Vec::from_iter(features.iter().map(|feature| feature.name));
        writeln!(page, "| {} | {} |", features[0].level, names.join("; ")).unwrap();
    }
    compare("feature-levels.md", "Feature levels", &page);
}

#[test]
fn the_page_of_settings_is_current() {
    let mut protections = "| protection | is off with | and then |\n|---|---|---|\n".to_owned();
    let mut cluster = "| setting | meaning | values | default | set in |\n|---|---|---|---|---|\n".to_owned();
    let mut chart = "| value | meaning | default |\n|---|---|---|\n".to_owned();
    let mut cautions = "| setting | what to expect |\n|---|---|\n".to_owned();
    let mut left_out = "| value | reason |\n|---|---|\n".to_owned();

    for row in TABLE {
        let About { key, scope, summary, page, adoption } = row.about();
        let defaults = defaults(*row);
        if *scope == Scope::Chart {
            writeln!(chart, "| [`{key}`]({page}) | {summary} | {defaults} |").unwrap();
        } else {
            writeln!(
                cluster,
                "| [`{key}`]({page}) | {summary} | {} | {defaults} | {} |",
                row.expected(),
                scope.places()
            )
            .unwrap();
        }

        let values = Release::ALL.map(|release| row.default_json(release));
        if let Some((off, risk)) = values.iter().find_map(|value| Some((value, row.risk_of(value)?))) {
            writeln!(protections, "| `{key}` | `{off}` | {risk} |").unwrap();
        }

        match adoption {
            Adoption::Safe => {}
            Adoption::Caution(text) => writeln!(cautions, "| `{key}` | {text} |").unwrap(),
            Adoption::Never(text) => writeln!(left_out, "| `{key}` | {text} |").unwrap(),
        }
    }

    let page = include_str!("settings_page.template")
        .replace("{protections}", &protections)
        .replace("{cluster}", &cluster)
        .replace("{chart}", &chart)
        .replace("{cautions}", &cautions)
        .replace("{left_out}", left_out.trim_end());
    compare("settings.md", "Settings and their defaults", &page);
}

/// Today's default of a setting, followed by the others.
fn defaults(row: &dyn Row) -> String {
    let mut text = format!("`{}`", row.default_json(Release::CURRENT));
    for releases in Release::ALL.windows(2).rev() {
        let earlier = row.default_json(releases[0]);
        if earlier != row.default_json(releases[1]) {
            write!(text, "; `{earlier}` before {}", releases[1]).unwrap();
        }
    }
    if let Some(value) = row.consul_default_json() {
        write!(text, "; `{value}` with `ConsulDefaults`").unwrap();
    }
    text
}

/// Puts a text on one line, and escapes what Markdown would read as markup. Code spans stay code spans.
pub(crate) fn table_cell(text: &str) -> String {
    let mut cell = String::new();
    let mut is_code = false;
    for letter in Vec::from_iter(text.split_whitespace()).join(" ").chars() {
        if letter == '`' {
            is_code = !is_code;
        }
        if letter == '|' || (!is_code && matches!(letter, '<' | '*' | '\\')) {
            cell.push('\\');
        }
        cell.push(letter);
    }
    cell
}

#[track_caller]
pub(crate) fn compare(file: &str, title: &str, body: &str) {
    let path = repository().join("docs/book/reference").join(file);
    let source = std::panic::Location::caller().file().replace("cli/../", "");
    let page = format!("# {title}\n\n<!-- Generated by {source} with UPDATE_GOLDEN=1. -->\n\n{body}");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|stored| stored == page),
        "{file} differs; UPDATE_GOLDEN=1 writes it"
    );
}
