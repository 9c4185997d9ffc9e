#![allow(clippy::unwrap_used)]

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Flavor, from_file, from_value};
use crate::time::GoDuration;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Sample {
    enable_tag_override: bool,
    port: u16,
    wait: GoDuration,
    inner: Vec<Inner>,
    free: Map<String, Value>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Inner {
    name: String,
}

fn read(document: Value) -> Result<Sample, String> {
    from_value(document, Flavor::Body).map_err(|error| error.to_string())
}

#[test]
fn keys_match_in_any_spelling_and_null_is_not_set() {
    let sample = read(json!({"enable_tag_override": true, "PORT": 7, "wait": "10s", "Inner": [{"name": "a"}], "free": {"Some_Key": 1}})).unwrap();
    assert!(sample.enable_tag_override);
    assert_eq!((sample.port, sample.wait), (7, GoDuration::from_secs(10)));
    assert_eq!(sample.inner[0].name, "a");
    assert!(sample.free.contains_key("Some_Key"));
    assert_eq!(read(json!({"Port": null})).unwrap(), Sample::default());
}

#[test]
fn only_entries_refuse_keys_in_two_spellings_and_names_are_trimmed() {
    let twice = || json!({"port": 1, "Port": 2, "inner": [{"name": " a b "}]});
    assert_eq!(read(twice()).unwrap().port, 2, "as in Go");
    assert_eq!(from_value::<Sample>(twice(), Flavor::File).unwrap().port, 2);
    assert_eq!(from_value::<Sample>(twice(), Flavor::ConfigEntry).unwrap_err().to_string(), "Port: is set twice");
    for flavor in [Flavor::File, Flavor::ConfigEntry] {
        let sample: Sample = from_value(json!({"port": null, "Port": 2, "inner": {"name": " a b "}}), flavor).unwrap();
        assert_eq!((sample.port, sample.inner[0].name.as_str()), (2, "a b"));
    }
}

#[test]
fn all_unknown_keys_are_named_with_their_paths() {
    let error = read(json!({"Foo": 1, "Inner": [{"Bar": 2}]})).unwrap_err();
    assert_eq!(error, r#"json: unknown field "Foo", "Inner[0].Bar""#);
}

#[test]
fn a_wrong_type_names_the_field() {
    let error = read(json!({"Port": "x"})).unwrap_err();
    assert_eq!(error, "json: cannot unmarshal string into Go struct field Port of type int");
    let error = read(json!({"Port": 70000})).unwrap_err();
    assert!(error.starts_with("Port: "), "{error}");
    let error = read(json!({"Wait": "abc"})).unwrap_err();
    assert_eq!(error, "Wait: time: invalid duration \"abc\"");
    let error = read(json!([])).unwrap_err();
    assert!(error.contains("cannot unmarshal array"), "{error}");
}

#[test]
fn all_values_of_wrong_types_in_an_entry_are_reported() {
    let refused = |document: Value| from_value::<Sample>(document, Flavor::ConfigEntry).unwrap_err().to_string();
    assert_eq!(
        refused(json!({"port": "x", "Wait": "abc", "Inner": [{"name": "a"}, {"name": true}], "Free": {}})),
        "3 errors occurred:\n\t* json: cannot unmarshal string into Go struct field port of type int\n\t* Wait: time: \
         invalid duration \"abc\"\n\t* json: cannot unmarshal bool into Go struct field Inner[1].name of type string\n\n"
    );
    assert_eq!(
        refused(json!({"Inner": {"Name": true}})),
        "json: cannot unmarshal bool into Go struct field Inner[0].Name of type string"
    );
    assert!(refused(json!({"Port": "x", "Inner": ["a", "b"]})).starts_with("2 errors occurred:"));
    assert!(refused(json!([])).contains("cannot unmarshal array"));
}

#[test]
fn files_and_entries_convert_unambiguous_values() {
    let written = json!({"port": "7", "enable_tag_override": "True", "inner": {"name": 2}, "wait": 2_000_000});
    for flavor in [Flavor::File, Flavor::ConfigEntry] {
        let sample: Sample = from_value(written.clone(), flavor).unwrap();
        assert_eq!((sample.port, sample.enable_tag_override, sample.inner[0].name.as_str()), (7, true, "2"));
        assert_eq!(sample.wait.0.as_millis(), 2);
    }
    let mut document = written.clone();
    from_file::<Sample>(&mut document).unwrap();
    let meant = json!({"port": 7, "enable_tag_override": true, "inner": {"name": "2"}, "wait": 2_000_000});
    assert_eq!(document, meant);
    assert!(read(written).is_err(), "types are strict in request bodies");
}

#[test]
fn all_errors_of_a_file_are_reported_in_its_terms() {
    let large = from_value::<Sample>(json!({"port": 70000}), Flavor::File).unwrap_err();
    assert_eq!(large.to_string(), "port: expected a number from 0 to 65535, found 70000");
    let document = json!({"prot": 1, "port": "abc", "wait": 10, "inner": [{"name": 1.1}], "free": [1], "EnableTag": 1});
    let error = from_value::<Sample>(document, Flavor::File).unwrap_err();
    let found: Vec<_> = error.faults().0.iter().map(crate::Fault::in_file).collect();
    assert_eq!(
        found,
        [
            "prot: is not a known key; did you mean \"port\"?",
            "EnableTag: is not a known key",
            "port: expected a whole number, found \"abc\"",
            "wait: missing unit in duration 10: write it like \"10s\" or \"200ms\"",
            "inner[0].name: expected a string, found 1.1",
            "free: expected a block, found a list",
        ]
    );
}

#[test]
fn an_unknown_key_without_content_is_ignored() {
    let takes = |key: &str, value: Value| {
        let entry = serde_json::json!({"Kind": "api-gateway", "Listeners": [{key: value}]});
        crate::config_entry::ConfigEntry::decode(entry).is_ok()
    };
    for value in ["null", "0", "false", r#""""#, "[]", "{}", r#"{"Enabled": false, "Inner": {}}"#] {
        assert!(takes("ExtProc", value.parse().unwrap()), "{value}");
    }
    for value in ["1", "true", r#""a""#, "[0]", r#"{"Inner": {"Enabled": true}}"#] {
        assert!(!takes("ExtProc", value.parse().unwrap()), "{value}");
    }
    assert!(takes("Namespace", "default".into()) && !takes("Namespace", "shop".into()));
    assert!(!takes("Hostnme", "".into()), "a misspelt key");
    assert!(!takes("Percent", 0.into()), "a share in the wrong block");
}
