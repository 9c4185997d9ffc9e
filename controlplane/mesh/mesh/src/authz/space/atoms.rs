//! Conditions as Boolean formulas over atoms. An atom is a string match on one dimension of a request, and the
//! dimensions are independent. So a set of literals can be solved for each dimension alone.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::{Value, json};
use weft_model::intention::RequiredClaim;

use super::automaton::{Matcher, shortest};
use super::{Budget, Unknown};
use crate::authz::Expr;
use crate::request::Request;
use crate::text::{Form, Text};

/// A regular expression for the names of HTTP methods.
const METHOD: &str = "[-!#$%&'*+.^_`|~0-9A-Za-z]+";

/// A part of a request. Its value is a list of lines, and an atom is true if it matches one of them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Dimension {
    Path,
    Method,
    Authority,
    Header(String),
    /// The valid JWT of a provider. Each of its claims is a line: a [`RequiredClaim`] as JSON.
    Token(String),
}

/// An atom or its negation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Literal {
    pub(super) dimension: usize,
    /// Literals that have to be true sort first, because they end the most paths in a product of automata.
    is_negated: bool,
    atom: usize,
}

/// A formula in negation normal form. Clones share their parts.
#[derive(Clone, Debug)]
pub(super) enum Formula {
    Literal(Literal),
    All(Rc<[Self]>),
    Any(Rc<[Self]>),
}

/// The value of a dimension.
pub(super) type Lines = Rc<[Vec<u8>]>;

/// A value that satisfies literals, or some of the literals that contradict one another.
pub(super) type Solution<T> = Result<T, Vec<Literal>>;

/// The atoms of the formulas of one search.
pub(super) struct Atoms<'a> {
    pub(super) budget: &'a mut Budget,
    dimensions: Vec<Dimension>,
    /// The position in `matchers` of each atom, by the position of its dimension and its string match.
    positions: BTreeMap<(usize, Text), usize>,
    matchers: Vec<Matcher>,
    /// The shortest line for each sorted list of literals that was solved.
    solved: BTreeMap<Vec<Literal>, Option<Vec<u8>>>,
}

impl Formula {
    pub(super) fn all(parts: impl IntoIterator<Item = Self>) -> Self {
        Self::All(parts.into_iter().collect())
    }
}

impl Dimension {
    fn of_header(name: &str) -> Self {
        match name {
            ":method" => Self::Method,
            ":authority" => Self::Authority,
            name => Self::Header(name.to_owned()),
        }
    }

    /// Whether every request has exactly one line of this dimension.
    const fn is_single(&self) -> bool {
        matches!(self, Self::Path | Self::Method | Self::Authority)
    }

    /// The lines that examples prefer.
    const fn usual(&self) -> &'static [&'static str] {
        match self {
            Self::Path => &["/"],
            Self::Method => &["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"],
            Self::Authority => &["example.com"],
            Self::Header(_) | Self::Token(_) => &["x"],
        }
    }

    fn can_contain(&self, byte: u8) -> bool {
        !b"\0\r\n".contains(&byte) && (*self != Self::Path || !b"?#".contains(&byte))
    }

    /// The bytes that a line can contain, the most readable first. Some occur twice.
    fn alphabet(&self) -> impl Iterator<Item = u8> {
        let readable = (b'a'..=b'z').chain(b'0'..=b'9').chain(b'A'..=b'Z');
        readable.chain(b'!'..=u8::MAX).chain((0..=b' ').rev()).filter(|byte| self.can_contain(*byte))
    }
}

impl<'a> Atoms<'a> {
    pub(super) const fn new(budget: &'a mut Budget) -> Self {
        Self {
            budget,
            dimensions: Vec::new(),
            positions: BTreeMap::new(),
            matchers: Vec::new(),
            solved: BTreeMap::new(),
        }
    }

    /// The formula that is true if the condition has the result `wanted`.
    pub(super) fn formula(&mut self, condition: &Expr, wanted: bool) -> Formula {
        // Every value starts with the empty prefix.
        let present = || Text::of(Form::Prefix, "");

        let (dimension, text) = match condition {
            // An empty conjunction is true, and an empty disjunction is false.
            Expr::Always(result) if *result == wanted => return Formula::all([]),
            Expr::Always(_) => return Formula::Any(Rc::new([])),
            Expr::Not(inner) => return self.formula(inner, !wanted),
            Expr::All(parts) | Expr::Any(parts) => {
                let parts = parts.iter().map(|part| self.formula(part, wanted)).collect();

                // By De Morgan's laws, negation swaps "all" and "any".
                let needs_all = matches!(condition, Expr::All(_)) == wanted;
                return if needs_all { Formula::All(parts) } else { Formula::Any(parts) };
            }
            Expr::Path(text) => (Dimension::Path, text.clone()),
            Expr::Header { name, text } => (Dimension::of_header(name), text.clone()),
            Expr::HeaderPresent(name) => (Dimension::of_header(name), present()),
            Expr::Token { provider, claim } => {
                let line = |claim| Text::of(Form::Exact, &json!(claim).to_string());
                (Dimension::Token(provider.clone()), claim.as_ref().map_or_else(present, line))
            }
        };
        self.literal(dimension, text, wanted)
    }

    /// The formula that all requests satisfy which a proxy can forward.
    pub(super) fn valid_request(&mut self) -> Formula {
        let path = self.literal(Dimension::Path, Text::of(Form::Prefix, "/"), true);
        Formula::all([path, self.literal(Dimension::Method, Text::regex(METHOD), true)])
    }

    fn literal(&mut self, dimension: Dimension, text: Text, wanted: bool) -> Formula {
        let dimension = self.dimensions.iter().position(|known| *known == dimension).unwrap_or_else(|| {
            self.dimensions.push(dimension);
            self.dimensions.len() - 1
        });
        let atom = *self.positions.entry((dimension, text)).or_insert_with_key(|(_, text)| {
            self.matchers.push(Matcher::new(text.clone()));
            self.matchers.len() - 1
        });
        Formula::Literal(Literal { dimension, is_negated: !wanted, atom })
    }

    /// The values of all dimensions for `GET /` without headers.
    pub(super) fn usual_values(&self) -> Vec<Lines> {
        let lines = |dimension: &Dimension| {
            dimension.usual().iter().take(usize::from(dimension.is_single())).map(|line| Vec::from(*line)).collect()
        };
        self.dimensions.iter().map(lines).collect()
    }

    /// Whether a literal is true for these lines of its dimension.
    pub(super) fn holds(&mut self, literal: Literal, lines: &[Vec<u8>]) -> Result<bool, Unknown> {
        self.budget.spend(1)?;
        for line in lines {
            if self.matchers[literal.atom].matches(line, self.budget)? {
                return Ok(!literal.is_negated);
            }
        }
        Ok(literal.is_negated)
    }

    /// A value that satisfies `literals`, which belong to one dimension. `newest` is the one that the former value fails.
    pub(super) fn solve(&mut self, newest: Literal, literals: &[Literal]) -> Result<Solution<Lines>, Unknown> {
        let opposite = Literal { is_negated: !newest.is_negated, ..newest };
        if literals.contains(&opposite) {
            return Ok(Err(vec![newest, opposite]));
        }
        if self.dimensions[newest.dimension].is_single() {
            return Ok(self.line(newest, literals)?.map(|line| Lines::from([line])));
        }
        // Each atom that has to be true can have a line of its own, which no negated atom matches.
        let (negated, wanted): (Vec<Literal>, Vec<Literal>) = literals.iter().partition(|literal| literal.is_negated);
        let mut lines = Vec::new();
        for literal in wanted {
            if !self.holds(literal, &lines)? {
                match self.line(literal, &[&[literal], negated.as_slice()].concat())? {
                    Ok(line) => lines.push(line),
                    Err(conflict) => return Ok(Err(conflict)),
                }
            }
        }
        Ok(Ok(lines.into()))
    }

    /// A line that satisfies `literals`. The product of automata begins with that of `first`, and grows only by those
    /// that its shortest text fails: the product of all would be exponential, and a small conflict prunes the search.
    fn line(&mut self, first: Literal, literals: &[Literal]) -> Result<Solution<Vec<u8>>, Unknown> {
        for guess in self.guesses(first) {
            if self.failed(literals, &guess)?.is_none() {
                return Ok(Ok(guess));
            }
        }
        let mut active = vec![first];
        while let Some(line) = self.shortest(&active)? {
            let Some(failed) = self.failed(literals, &line)? else { return Ok(Ok(line)) };
            active.push(failed);
            active.sort_unstable();
        }
        Ok(Err(active))
    }

    /// Lines that are more readable than the shortest one, and need no search.
    fn guesses(&self, literal: Literal) -> Vec<Vec<u8>> {
        let dimension = &self.dimensions[literal.dimension];
        let text = &self.matchers[literal.atom].text;
        let is_line = !text.value.is_empty() && text.value.bytes().all(|byte| dimension.can_contain(byte));
        let own = (is_line && !literal.is_negated && text.form != Form::Regex).then_some(text.value.as_str());
        own.into_iter().chain(dimension.usual().iter().copied()).map(Vec::from).collect()
    }

    /// The first literal that a line does not satisfy.
    fn failed(&mut self, literals: &[Literal], line: &[u8]) -> Result<Option<Literal>, Unknown> {
        for literal in literals {
            if self.matchers[literal.atom].matches(line, self.budget)? == literal.is_negated {
                return Ok(Some(*literal));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, literals: &[Literal]) -> Result<Option<Vec<u8>>, Unknown> {
        if let Some(known) = self.solved.get(literals) {
            return Ok(known.clone());
        }
        let wanted: Vec<_> =
            literals.iter().map(|literal| (&self.matchers[literal.atom], !literal.is_negated)).collect();
        let line = shortest(&wanted, self.dimensions[literals[0].dimension].alphabet(), self.budget)?;
        self.solved.insert(literals.to_vec(), line.clone());
        Ok(line)
    }

    /// The request with these values of the dimensions.
    pub(super) fn request(&self, values: &[Lines]) -> Request {
        let mut request = Request::default();
        for (dimension, lines) in self.dimensions.iter().zip(values) {
            for line in lines.iter() {
                let text = || String::from_utf8_lossy(line).into_owned();
                match dimension {
                    Dimension::Path => request.path = text(),
                    Dimension::Method => request.method = text(),
                    Dimension::Authority => request.authority = text(),
                    // Clients cannot choose the other pseudo-headers.
                    Dimension::Header(name) if name.starts_with(':') => {}
                    Dimension::Header(name) => request.headers.push((name.clone(), line.clone())),
                    Dimension::Token(provider) => {
                        let claims = request.tokens.entry(provider.clone()).or_insert_with(|| json!({}));
                        if let Ok(RequiredClaim { path, value }) = weft_codec::json::from_slice(line) {
                            add_claim(claims, &path, value);
                        }
                    }
                }
            }
        }
        request
    }
}

/// Adds a value to a claim, which becomes a list if it has one already.
fn add_claim(claims: &mut Value, path: &[String], value: String) {
    let claim = path.iter().try_fold(claims, |claims, name| {
        Some(claims.as_object_mut()?.entry(name.as_str()).or_insert_with(|| json!({})))
    });
    match claim {
        Some(Value::Array(values)) => values.push(value.into()),
        Some(claim) if claim.is_string() => *claim = json!([claim.take(), value]),
        Some(claim) => *claim = value.into(),
        None => {}
    }
}
