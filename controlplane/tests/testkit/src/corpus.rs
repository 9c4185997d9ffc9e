//! The recorded REST requests in `api/tests/corpus`, and the comparison of responses with the recorded ones.
#![allow(clippy::wildcard_enum_match_arm)]

use std::collections::BTreeMap;
use std::path::PathBuf;

use http::HeaderMap;
use serde_json::Value;

use super::like::{differences, text_is_like};
use super::repository;

/// The files of the corpus. Each is a list of steps for a new agent.
pub fn files() -> Vec<PathBuf> {
    let folder = std::fs::read_dir(repository().join("api/tests/corpus")).unwrap();
    let mut files: Vec<_> = folder.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    files
}

/// The request of a step.
pub struct Request {
    pub method: String,
    pub path: String,
    pub body: String,
    headers: Value,
}

impl Request {
    pub fn headers(&self) -> Vec<(&str, &str)> {
        let headers = self.headers.as_object().into_iter().flatten();
        headers.map(|(name, value)| (name.as_str(), value.as_str().unwrap())).collect()
    }
}

/// A response.
#[derive(Debug)]
pub struct Answered {
    pub status: u16,
    pub headers: HeaderMap,
    pub text: String,
}

impl Answered {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {}", self.text))
    }

    pub fn index(&self) -> u64 {
        self.header("x-consul-index").parse().unwrap()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

/// The values of earlier responses that later steps refer to.
#[derive(Default)]
pub struct Captured {
    pub ids: BTreeMap<String, String>,
    indexes: BTreeMap<String, String>,
}

impl Captured {
    pub fn request(&self, step: &Value) -> Request {
        let request = filled(&filled(&step["request"], &self.ids), &self.indexes);
        let body = match (&request["json"], &request["text"]) {
            (Value::Null, Value::String(text)) => {
                text.repeat(usize::try_from(request["times"].as_u64().unwrap_or(1)).unwrap())
            }
            (Value::Null, _) => String::new(),
            (document, _) => document.to_string(),
        };
        Request {
            method: request["method"].as_str().unwrap().to_owned(),
            path: request["path"].as_str().unwrap().to_owned(),
            body,
            headers: request["headers"].clone(),
        }
    }

    pub fn capture(&mut self, step: &Value, answered: &Answered) {
        if let Some(name) = step["index"].as_str() {
            self.indexes.insert(name.to_owned(), answered.json()[0]["ModifyIndex"].to_string());
        }
        if let Some(name) = step["capture"].as_str() {
            self.ids.insert(name.to_owned(), answered.json()["ID"].as_str().unwrap().to_owned());
        }
    }

    pub fn expected(&self, step: &Value) -> Value {
        filled(&expected(step), &self.ids)
    }
}

/// The expected response: the one recorded from Consul, in which the fields of `weft` replace those that differ.
fn expected(step: &Value) -> Value {
    let mut expected = step.get("consul").cloned().unwrap_or_else(|| serde_json::json!({"headers": {}}));
    let ours = step["weft"].as_object().into_iter().flatten();
    for (key, value) in ours {
        if key == "text" || key == "json" {
            let fields = expected.as_object_mut().unwrap();
            fields.remove("text");
            fields.remove("json");
        }
        match (key.as_str(), value) {
            ("headers", Value::Object(headers)) => {
                for (name, value) in headers {
                    expected["headers"][name] = value.clone();
                }
            }
            _ => expected[key] = value.clone(),
        }
    }
    expected
}

/// The differences between a response and the expected one.
pub fn unlike(expected: &Value, answered: &Answered) -> Vec<String> {
    let mut faults = Vec::new();
    if expected["status"] != answered.status {
        faults.push(format!("status {}, expected {}: {}", answered.status, expected["status"], answered.text));
        return faults;
    }
    for (name, value) in expected["headers"].as_object().into_iter().flatten() {
        // Ignore the content type of redirects and the query headers of errors.
        let ignored = answered.status == 301 && name == "content-type"
            || answered.status >= 400
                && answered.status != 404
                && name.starts_with("x-consul-")
                && name != "x-consul-reason";
        let fits = match value.as_str() {
            Some(value) => text_is_like(value, answered.header(name)),
            None => answered.headers.get(name).is_none(),
        };
        if !ignored && !fits {
            faults.push(format!("header {name} is {:?}, expected {value}", answered.header(name)));
        }
    }
    if answered.status == 301 || !answered.header("content-encoding").is_empty() {
        return faults;
    }
    if let Some(json) = expected.get("json") {
        match serde_json::from_str(&answered.text) {
            Ok(found) => faults.extend(differences(json, &found)),
            Err(_) => faults.push(format!("text {:?}, expected JSON", answered.text)),
        }
    } else if let Some(text) = expected["text"].as_str()
        && !text_is_like(text, &answered.text)
    {
        faults.push(format!("text {:?}, expected {text:?}", answered.text));
    }
    faults
}

/// Replaces each `{name}` by the value that was captured under this name from an earlier response.
fn filled(value: &Value, known: &BTreeMap<String, String>) -> Value {
    let mut text = value.to_string();
    for (name, value) in known {
        text = text.replace(&format!("{{{name}}}"), value);
    }
    serde_json::from_str(&text).unwrap()
}
