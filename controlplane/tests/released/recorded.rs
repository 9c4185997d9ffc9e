//! Access to the recorded files of released versions.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use weft_testkit::{Cluster, Setup};

/// The address of the recorded server, which its data directory contains.
pub(crate) const ADDRESS: &str = "127.0.95.1";

/// The folder with the recorded files of all released versions.
pub(crate) fn home() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released")
}

/// The folders of all recorded versions.
pub(crate) fn releases() -> Vec<PathBuf> {
    let entries = fs::read_dir(home()).unwrap().map(|entry| entry.unwrap().path());
    let releases: Vec<_> = entries.filter(|path| path.is_dir()).collect();
    assert!(!releases.is_empty(), "expected recorded versions in {}", home().display());
    releases
}

pub(crate) fn json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The lines of a file.
pub(crate) fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect()
}

/// The setup of a server with ACLs, as in the recorded data directories. Requests without a token have all permissions,
/// and read the keys of certificates.
pub(crate) fn server(cluster: &Cluster, number: u8) -> Setup {
    let path = cluster.path().join("acl.hcl");
    let token = "e95b599e-166e-7d80-08ad-aee76e7ddf19";
    let tokens = format!("initial_management = \"{token}\"\n default = \"{token}\"");
    fs::write(&path, format!("acl {{ enabled = true\n default_policy = \"deny\"\n tokens {{ {tokens} }} }}")).unwrap();
    let mut setup = cluster.alone(number);
    setup.more.extend(["--config-file".to_owned(), path.to_str().unwrap().to_owned()]);
    setup.more.push("--hcl=http_config { reveal_certificate_keys = true }".to_owned());
    setup
}

/// Lists the differences between a recorded and a current API response. Additional fields are allowed, and the fields
/// named in `passed_over` may differ.
pub(crate) fn differences(place: &str, kept: &Value, found: &Value, passed_over: &[&str]) -> Vec<String> {
    const NANOSECONDS: [&str; 4] =
        ["PassiveHealthCheck.Interval", "CookieConfig.TTL", "TimeoutFilter.RequestTimeout", "CacheDuration"];
    match (kept, found) {
        (Value::Object(kept), Value::Object(found)) => {
            let fields = kept.iter().filter(|(name, _)| !passed_over.contains(&name.as_str()));
            fields
                .flat_map(|(name, value)| {
                    let found = found.get(name).unwrap_or(&Value::Null);
                    differences(&format!("{place}.{name}"), value, found, passed_over)
                })
                .collect()
        }
        (Value::Array(kept), Value::Array(found)) if kept.len() == found.len() => {
            let pairs = kept.iter().zip(found).enumerate();
            pairs
                .flat_map(|(at, (kept, found))| differences(&format!("{place}[{at}]"), kept, found, passed_over))
                .collect()
        }
        // The upgrade notes name these durations, which Go's client reads only as nanoseconds.
        (Value::String(text), Value::Number(_)) if NANOSECONDS.iter().any(|field| place.ends_with(field)) => {
            let nanos = weft_model::GoDuration::parse(text).unwrap().0.as_nanos() as u64;
            differences(place, &nanos.into(), found, passed_over)
        }
        (Value::Array(kept), Value::Null)
            if kept.is_empty() && ["http-route", "api-gateway"].iter().any(|kind| place.contains(kind)) =>
        {
            vec![]
        }
        _ if kept == found => vec![],
        _ => vec![format!("{place}: expected {kept}, found {found}")],
    }
}
