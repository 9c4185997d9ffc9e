//! What has become of each of Istio's objects.

use std::fmt;

use super::Severity;
use super::field::Source;

/// The kind, the namespace and the name of an object in the input.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

/// The result for one of Istio's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectResult {
    pub object: ObjectName,
    pub verdict: Verdict,
    /// Empty only if the verdict is [`Verdict::Exact`].
    pub reasons: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Exact,
    /// The object is converted, but the result restricts more or works differently.
    Narrower,
    /// The object has no effect that weft needs a resource for.
    Needless,
    /// A part of the object is lost, or the calls that depend on it are refused.
    NotConverted,
}

/// The number of objects with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub exact: usize,
    pub narrower: usize,
    pub needless: usize,
    pub not_converted: usize,
}

impl ObjectResult {
    /// Judges an object after all steps have read it. The worst finding decides.
    pub(super) fn of(source: &Source) -> Self {
        source.root().is_understood();
        let candidates = [
            (Verdict::NotConverted, source.reasons(Severity::NotConverted)),
            (Verdict::Narrower, source.reasons(Severity::Narrower)),
            (Verdict::Needless, Vec::from_iter(source.why_needless())),
        ];
        let worst = candidates.into_iter().find(|(_, reasons)| !reasons.is_empty());
        let (verdict, reasons) = worst.unwrap_or((Verdict::Exact, Vec::new()));
        if verdict == Verdict::Needless {
            source.spec().note(&format!("the object is needless: {}", reasons.join("; ")));
        }
        Self { object: ObjectName::new(&source.kind, &source.key), verdict, reasons }
    }
}

impl ObjectName {
    pub(super) fn new(kind: &str, key: &crate::kubernetes::Key) -> Self {
        Self { kind: kind.to_owned(), namespace: key.namespace.clone(), name: key.name.clone() }
    }
}

impl Summary {
    pub(super) fn of(results: &[ObjectResult]) -> Self {
        let count = |verdict| results.iter().filter(|result| result.verdict == verdict).count();
        Self {
            exact: count(Verdict::Exact),
            narrower: count(Verdict::Narrower),
            needless: count(Verdict::Needless),
            not_converted: count(Verdict::NotConverted),
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { exact, narrower, needless, not_converted } = self;
        write!(f, "{exact} exact, {narrower} narrower, {needless} needless, {not_converted} not converted")
    }
}
