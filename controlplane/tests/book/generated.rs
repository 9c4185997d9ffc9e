//! The reference pages that are generated from the code. `UPDATE_GOLDEN=1` writes them; otherwise the tests compare them.

use std::fmt::Write as _;

use serde_json::Value;
use weft_model::config_entry::KINDS;
use weft_model::feature::FEATURES;
use weft_model::settings::{About, Adoption, Release, Row, Scope, TABLE};
use weft_policy::lint::CODES;
use weft_testkit::repository;

#[test]
fn the_page_of_fields_is_current() {
    let mut page = "The fields of each kind of [config entry](../config-entries.md), as the REST API spells them. Files may also use \
        snake_case. Each row lists the fields of one object: `[]` is an item of a list, and `*` a value of a map. Each entry also \
        has a `Kind`, and names of services can have a `Namespace` beside them. The [API reference](api.md) describes each field, \
        and [Fields that Consul does not have](extra-fields.md) lists weft's additions.\n"
        .to_owned();

    // The file may be newer than its copy in this binary.
    let text = std::fs::read_to_string(repository().join("api/src/openapi/components.json")).unwrap();
    let mut schemas: Value = serde_json::from_str(&text).unwrap();
    for row in KINDS {
        let mut entry = schemas[format!("{:?}", row.kind)].take();
        entry["properties"].as_object_mut().unwrap().shift_remove("Kind");
        write!(page, "\n## {}\n\n| object | fields |\n|---|---|\n", row.name).unwrap();
        add_objects(&mut page, &schemas, &entry, "");
    }
    compare("config-entry-fields.md", "Fields of config entries", &page);
}

/// Adds a row for each object in a schema, whose path the page writes as `path`.
fn add_objects(page: &mut String, schemas: &Value, schema: &Value, path: &str) {
    let schema = target(schema).map_or(schema, |name| &schemas[name]);
    let Some(fields) = schema["properties"].as_object() else {
        for (keyword, step) in [("items", "[]"), ("additionalProperties", ".*")] {
            if let Some(inner) = schema.get(keyword) {
                add_objects(page, schemas, inner, &format!("{path}{step}"));
            }
        }
        return;
    };

    let is_listed =
        |field: &Value| field["readOnly"] != true && !matches!(target(field), Some("Namespace" | "Partition"));
    let fields = Vec::from_iter(fields.iter().filter(|(_, field)| is_listed(field)));
    let listed = Vec::from_iter(fields.iter().map(|(name, field)| format!("`{name}` ({})", type_name(schemas, field))));
    let object = if path.is_empty() { "the entry".to_owned() } else { format!("`{}`", &path[1..]) };
    writeln!(page, "| {object} | {} |", listed.join(", ")).unwrap();

    for (name, field) in fields {
        add_objects(page, schemas, field, &format!("{path}.{name}"));
    }
}

fn type_name(schemas: &Value, schema: &Value) -> String {
    match (target(schema), schema["type"].as_str().or(schema["type"][0].as_str())) {
        (Some("Duration"), _) => "duration".to_owned(),
        (Some(name), _) => type_name(schemas, &schemas[name]),
        (None, Some("array")) => format!("list of {}", type_name(schemas, &schema["items"])),
        (None, Some("object")) if schema["properties"].is_null() => {
            format!("map of {}", type_name(schemas, &schema["additionalProperties"]))
        }
        (None, other) => other.unwrap_or("any").to_owned(),
    }
}

/// The name of the schema to which a field refers, also if the field can be null.
fn target(field: &Value) -> Option<&str> {
    field["$ref"].as_str().or(field["anyOf"][0]["$ref"].as_str())?.rsplit('/').next()
}

#[test]
fn the_index_of_endpoints_is_current() {
    let mut page =
        "These endpoints are weft's additions to Consul's REST API. The [API reference](api.md) describes the parameters, \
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
fn the_page_of_lint_codes_is_current() {
    let mut page = "[`weft lint`](lint.md) reports these findings, each with a suggested fix.\n\n\
        | code | severity | meaning |\n|---|---|---|\n"
        .to_owned();

    let mut findings = Vec::from_iter(CODES.iter().map(|(code, meaning)| code.about("", "", table_cell(meaning))));
    findings.sort();
    for finding in findings {
        let severity = format!("{:?}", finding.severity).to_lowercase();
        writeln!(page, "| `{}` | {severity} | {} |", finding.code, finding.message).unwrap();
    }
    compare("lint-codes.md", "Lint codes", &page);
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
