//! Reads one of Istio's objects and remembers what was read, so that no field can be ignored silently.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use weft_model::GoDuration;

use super::{Remark, Severity};
use crate::kubernetes::{Key, Labels};

/// One of Istio's objects.
pub(super) struct Source {
    pub(super) kind: String,
    pub(super) key: Key,
    document: Value,
    /// The paths of the values that were read with the right type.
    read: RefCell<BTreeSet<String>>,
    remarks: RefCell<Vec<Remark>>,
    /// The findings that a remark about another object reports.
    reasons: RefCell<Vec<(Severity, String)>>,
    why_needless: RefCell<Option<String>>,
}

/// A value in a [`Source`]. A missing value is empty. So is one of the wrong type, which is also reported.
#[derive(Clone)]
pub(super) struct Field<'a> {
    pub(super) source: &'a Source,
    path: String,
    value: &'a Value,
}

impl Source {
    pub(super) fn new(kind: &str, key: Key, document: Value) -> Self {
        let source = Self {
            kind: kind.to_owned(),
            key,
            document,
            read: RefCell::default(),
            remarks: RefCell::default(),
            reasons: RefCell::default(),
            why_needless: RefCell::default(),
        };
        for name in ["apiVersion", "kind", "metadata", "status"] {
            source.root().get(name).skip();
        }
        source
    }

    pub(super) const fn root(&self) -> Field<'_> {
        Field { source: self, path: String::new(), value: &self.document }
    }

    pub(super) fn spec(&self) -> Field<'_> {
        self.root().get("spec")
    }

    /// Says that weft needs no resource for the object. A worse finding overrides that.
    pub(super) fn mark_needless(&self, why: &str) {
        self.why_needless.replace(Some(why.to_owned()));
    }

    /// Like [`Self::mark_needless`], for an object whose fields do not matter.
    pub(super) fn skip_as_needless(&self, why: &str) {
        self.root().skip();
        self.mark_needless(why);
    }

    pub(super) fn why_needless(&self) -> Option<String> {
        self.why_needless.borrow().clone()
    }

    /// Lets a finding count for the object's verdict, without a remark of its own.
    pub(super) fn add_reason(&self, severity: Severity, reason: String) {
        self.reasons.borrow_mut().push((severity, reason));
    }

    pub(super) fn reasons(&self, severity: Severity) -> Vec<String> {
        let mut all = self.reasons.borrow().clone();
        all.extend(
            self.remarks
                .borrow()
                .iter()
                .map(|remark| (remark.severity, format!("{}: {}", remark.field, remark.message))),
        );
        all.into_iter().filter(|(own, _)| *own == severity).map(|(_, reason)| reason).collect()
    }

    pub(super) fn take_remarks(&self) -> Vec<Remark> {
        self.remarks.take()
    }
}

impl<'a> Field<'a> {
    pub(super) fn namespace(&self) -> &'a str {
        &self.source.key.namespace
    }

    pub(super) fn is_set(&self) -> bool {
        !self.value.is_null()
    }

    pub(super) fn was_read(&self) -> bool {
        self.source.read.borrow().contains(&self.path)
    }

    /// A missing value in the place of this one.
    pub(super) fn missing(&self) -> Self {
        Self { value: &Value::Null, ..self.clone() }
    }

    pub(super) fn get(&self, name: &str) -> Self {
        self.check_type(self.value.is_object(), "a mapping");
        self.peek(name)
    }

    pub(super) fn entries(&self) -> Vec<(&'a str, Self)> {
        self.check_type(self.value.is_object(), "a mapping");
        let mut entries = Vec::new();
        for (name, _) in self.value.as_object().into_iter().flatten() {
            entries.push((name.as_str(), self.peek(name)));
        }
        entries
    }

    pub(super) fn items(&self) -> Vec<Self> {
        let is_list = self.value.as_array().is_some_and(|items| !items.contains(&Value::Null));
        self.check_type(is_list, "a list without empty items");
        if is_list { self.children() } else { Vec::new() }
    }

    pub(super) fn text(&self) -> Option<&'a str> {
        self.check_type(self.value.is_string(), "text");
        self.value.as_str()
    }

    pub(super) fn texts(&self) -> Vec<&'a str> {
        self.items().iter().filter_map(Self::text).collect()
    }

    pub(super) fn labels(&self) -> Labels {
        let mut labels = Labels::new();
        for (name, value) in self.entries() {
            labels.insert(name.to_owned(), value.text().unwrap_or_default().to_owned());
        }
        labels
    }

    pub(super) fn flag(&self) -> Option<bool> {
        self.check_type(self.value.is_boolean(), "true or false");
        self.value.as_bool()
    }

    pub(super) fn number(&self) -> Option<u64> {
        self.check_type(self.value.is_u64(), "a whole number");
        self.value.as_u64()
    }

    pub(super) fn port(&self) -> Option<u16> {
        let port = self.value.as_u64().and_then(|number| u16::try_from(number).ok()).filter(|port| *port != 0);
        self.check_type(port.is_some(), "a port from 1 to 65535");
        port
    }

    pub(super) fn percent(&self) -> Option<f64> {
        let percent = self.value.as_f64().filter(|percent| (0.0..=100.0).contains(percent));
        self.check_type(percent.is_some(), "a number from 0 to 100");
        percent
    }

    pub(super) fn duration(&self) -> Option<Duration> {
        let parsed = self.value.as_str().and_then(|text| GoDuration::parse(text).ok());
        self.check_type(parsed.is_some(), "a duration such as 1.5s");
        parsed.map(|duration| duration.0)
    }

    /// A duration as the Gateway API takes it: without fractions, and with at most five digits for each unit.
    pub(super) fn duration_text(&self) -> Option<String> {
        let milliseconds = self.duration()?.as_nanos().div_ceil(1_000_000);
        let hours = milliseconds / 3_600_000;
        let seconds = milliseconds / 1000 % 3600;

        let mut text = String::new();
        for (count, unit) in [(hours, "h"), (seconds, "s"), (milliseconds % 1000, "ms")] {
            if count > 0 {
                text.push_str(&format!("{count}{unit}"));
            }
        }
        Some(if text.is_empty() { "0s".to_owned() } else { text })
    }

    /// Marks everything in the value as read.
    pub(super) fn skip(&self) {
        self.source.read.borrow_mut().insert(self.path.clone());
        self.children().iter().for_each(Self::skip);
    }

    pub(super) fn note(&self, message: &str) {
        self.remark(Severity::Note, message);
    }

    /// Reports that the value is converted, but restricts more or works differently.
    pub(super) fn narrow(&self, message: &str) {
        self.remark(Severity::Narrower, message);
    }

    /// Reports that the value as a whole is not converted.
    pub(super) fn refuse(&self, message: &str) {
        self.skip();
        self.report(message);
    }

    pub(super) fn refuse_if_set(&self, message: &str) {
        if self.is_set() {
            self.refuse(message);
        }
    }

    /// Reports that the output does not do all that the value says. Unread parts are still reported separately.
    pub(super) fn report(&self, message: &str) {
        self.remark(Severity::NotConverted, message);
    }

    /// Reports the parts that were not read, and returns whether there are none.
    pub(super) fn is_understood(&self) -> bool {
        self.is_understood_except(&[])
    }

    /// Like [`Self::is_understood`], without the fields that a later step judges.
    pub(super) fn is_understood_except(&self, later: &[&Self]) -> bool {
        if !self.is_set() || later.iter().any(|field| field.path == self.path) {
            return true;
        }
        if !self.was_read() {
            if !self.has_loss() {
                self.report("unknown or unsupported field");
            }
            return false;
        }

        let mut is_understood = true;
        for child in self.children() {
            is_understood &= child.is_understood_except(later);
        }
        is_understood
    }

    /// Whether the value [is understood](Self::is_understood), and no part of it was refused.
    pub(super) fn is_converted(&self) -> bool {
        self.is_understood() && !self.has_loss()
    }

    pub(super) fn has_loss(&self) -> bool {
        self.source.remarks.borrow().iter().any(|remark| {
            let rest = remark.field.strip_prefix(&self.path);
            let is_inside = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
            remark.severity == Severity::NotConverted && (is_inside || self.path.is_empty())
        })
    }

    fn check_type(&self, is_right: bool, expected: &str) {
        if is_right {
            self.source.read.borrow_mut().insert(self.path.clone());
        } else if self.is_set() {
            self.report(&format!("expected {expected}"));
        }
    }

    /// The JSON of a field, for a step that leaves judging it to another.
    pub(super) fn view(&self, name: &str) -> &'a Value {
        &self.value[name]
    }

    /// Like [`Self::get`], without marking this value as read.
    pub(super) fn peek(&self, name: &str) -> Self {
        let path = if name.is_empty() || name.contains(['.', '[']) {
            format!("{}[{name:?}]", self.path)
        } else if self.path.is_empty() {
            name.to_owned()
        } else {
            format!("{}.{name}", self.path)
        };
        Self { source: self.source, path, value: &self.value[name] }
    }

    fn children(&self) -> Vec<Self> {
        let mut children = Vec::new();
        for (name, _) in self.value.as_object().into_iter().flatten() {
            children.push(self.peek(name));
        }
        for (position, value) in self.value.as_array().into_iter().flatten().enumerate() {
            children.push(Self { source: self.source, path: format!("{}[{position}]", self.path), value });
        }
        children
    }

    fn remark(&self, severity: Severity, message: &str) {
        let object = format!("{} {}", self.source.kind, self.source.key);
        let remark = Remark { severity, object, field: self.path.clone(), message: message.to_owned() };

        // A field is read once for each port or workload to which it applies.
        let mut remarks = self.source.remarks.borrow_mut();
        if !remarks.contains(&remark) {
            remarks.push(remark);
        }
    }
}
