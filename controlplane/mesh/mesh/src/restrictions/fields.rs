//! Reads `fields.table`, the list of all fields of config entries and registrations.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The sections with the keys of `Config` maps. The others have the name of a kind or of a type.
pub(crate) const SIDECAR_CONFIG: &str = "Config of a sidecar";
pub(crate) const GATEWAY_CONFIG: &str = "Config of a gateway";
pub(crate) const ALL_CONFIG: &str = "Config of all proxies";
pub(crate) const UPSTREAM_CONFIG: &str = "Config of an upstream";

/// The fields by their sections, each with its path and its treatment: the text before the colon of its row.
pub(super) static TABLE: LazyLock<BTreeMap<&str, Vec<(String, &str)>>> = LazyLock::new(|| {
    let mut table = BTreeMap::<_, Vec<_>>::new();
    let mut section = "";
    let mut treatment = "";
    for line in include_str!("fields.table").lines().filter(|line| !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            section = name;
            continue;
        }
        let paths;
        (treatment, paths) = line.split_once(':').unwrap_or((treatment, line));
        let paths = paths.split_whitespace().flat_map(expand);
        table.entry(section).or_default().extend(paths.map(|path| (path, treatment)));
    }

    // `settings::check` says in which maps these keys have an effect.
    let of_settings = weft_model::settings::of_cluster().map(|row| (row.about().key.to_owned(), "supported"));
    table.entry(ALL_CONFIG).or_default().extend(of_settings);
    table
});

/// The treatment of fields that no proxy supports, and whose absence opens nothing.
pub(super) const NOTICE: &str = "notice";

/// Writes `A.{B,C}` as `A.B` and `A.C`.
fn expand(path: &str) -> Vec<String> {
    let Some((before, (choices, after))) =
        path.split_once('{').and_then(|(prefix, rest)| Some((prefix, rest.split_once('}')?)))
    else {
        return vec![path.to_owned()];
    };
    choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
}

fn rows(section: &str) -> &'static [(String, &'static str)] {
    TABLE.get(section).map_or(&[], Vec::as_slice)
}

/// The paths of the fields in a section that proxies do not ignore.
pub(crate) fn with_effect(section: &str) -> Vec<&'static str> {
    rows(section).iter().filter(|(_, treatment)| *treatment != NOTICE).map(|(path, _)| path.as_str()).collect()
}

/// Whether proxies ignore a field of a section.
pub(crate) fn has_notices(section: &str) -> bool {
    rows(section).iter().any(|(_, treatment)| *treatment == NOTICE)
}

/// The supported keys of the block at a path in `Config` maps. The empty path is the map itself.
pub(crate) fn keys(sections: &[&str], block: &str) -> Vec<&'static str> {
    let below =
        |path: &'static str| if block.is_empty() { Some(path) } else { path.strip_prefix(block)?.strip_prefix('.') };
    let paths = sections.iter().flat_map(|section| with_effect(section)).filter_map(below);
    let mut keys: Vec<_> = paths.filter_map(|path| path.split('.').next()).collect();
    keys.dedup();
    keys
}
