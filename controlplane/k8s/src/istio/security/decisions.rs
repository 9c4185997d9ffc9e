//! Lists of decisions in which the first match wins, like the permissions of an intention.
//!
//! Such lists can be negated and intersected without negating a single test. They also make it safe to approximate: a
//! denial may be widened, and an allowing decision may be dropped.

/// The longest list. An intersection can be as long as the product of its parts.
const LENGTH_MAX: usize = 256;

/// One of Istio's string matches, which has a `*` at one end at most.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pattern<'a> {
    Exact(&'a str),
    Prefix(&'a str),
    Suffix(&'a str),
}

/// A property of a call that only the proxy can see.
#[derive(Clone, PartialEq)]
pub(super) enum Test<'a> {
    Methods(Vec<&'a str>),
    Path(Pattern<'a>),
    PathRegex(String),
    Host(Pattern<'a>),
    Header(&'a str, Pattern<'a>),
    /// The request has a valid JWT.
    Token,
    Issuer(&'a str),
    Claim(Vec<&'a str>, &'a str),
    Address(Peer, Vec<String>),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Peer {
    /// The other end of the connection.
    Direct,
    /// The client behind trusted proxies.
    Remote,
}

/// The result for the calls that pass all tests.
#[derive(Clone, PartialEq)]
pub(super) struct Decision<'a> {
    pub(super) tests: Vec<Test<'a>>,
    pub(super) result: bool,
}

/// The last decision, and no other, has no tests.
#[derive(Clone, PartialEq)]
pub(super) struct Decisions<'a>(pub(super) Vec<Decision<'a>>);

pub(super) struct TooLong;

impl<'a> Pattern<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        match (text.strip_prefix('*'), text.strip_suffix('*')) {
            (Some(suffix), _) => Self::Suffix(suffix),
            (None, Some(prefix)) => Self::Prefix(prefix),
            (None, None) => Self::Exact(text),
        }
    }

    /// Whether this pattern matches every text that the other one matches.
    pub(super) fn covers(self, other: Pattern<'_>) -> bool {
        match (self, other) {
            (Self::Exact(own), Pattern::Exact(text)) => own == text,
            (Self::Prefix(own), Pattern::Exact(text) | Pattern::Prefix(text)) => text.starts_with(own),
            (Self::Suffix(own), Pattern::Exact(text) | Pattern::Suffix(text)) => text.ends_with(own),
            _ => false,
        }
    }

    fn overlaps(self, other: Self) -> bool {
        let is_at_both_ends =
            matches!((self, other), (Self::Prefix(_), Self::Suffix(_)) | (Self::Suffix(_), Self::Prefix(_)));
        is_at_both_ends || self.covers(other) || other.covers(self)
    }
}

impl Test<'_> {
    pub(super) const fn needs_token(&self) -> bool {
        matches!(self, Self::Token | Self::Issuer(_) | Self::Claim(..))
    }

    fn implies(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Methods(own), Self::Methods(others)) => own.iter().all(|method| others.contains(method)),
            (Self::Path(own), Self::Path(other)) => other.covers(*own),
            (Self::Issuer(_) | Self::Claim(..), Self::Token) => true,
            _ => self == other,
        }
    }
}

impl<'a> Decisions<'a> {
    pub(super) fn always(result: bool) -> Self {
        Self(vec![Decision { tests: Vec::new(), result }])
    }

    pub(super) fn when(test: Test<'a>) -> Self {
        Self(vec![Decision { tests: vec![test], result: true }, Decision { tests: Vec::new(), result: false }])
    }

    /// The result, if it is the same for all calls.
    pub(super) fn constant(&self) -> Option<bool> {
        if let [only] = &self.0[..] { Some(only.result) } else { None }
    }

    /// Whether the other list certainly holds for all calls for which this one does.
    pub(super) fn is_within(&self, other: &Self) -> Result<bool, TooLong> {
        Ok(self == other || self.clone().and(&other.clone().negated())?.constant() == Some(false))
    }

    /// The list for the calls that pass a test, or for those that fail it. `None` takes whichever denies.
    pub(super) fn assuming(&self, test: &Test<'a>, holds: Option<bool>) -> Self {
        let mut list = Self(Vec::new());
        for decision in &self.0 {
            if decision.tests.contains(test) && !holds.unwrap_or(!decision.result) {
                continue;
            }
            let tests = decision.tests.iter().filter(|other| *other != test).cloned().collect();
            list.append(Decision { tests, result: decision.result });
        }
        list
    }

    pub(super) fn negated(mut self) -> Self {
        for decision in &mut self.0 {
            decision.result = !decision.result;
        }
        self
    }

    pub(super) fn or(self, other: Self) -> Result<Self, TooLong> {
        Ok(self.negated().and(&other.negated())?.negated())
    }

    /// Replaces each decision for `true` by the other list, narrowed to the calls of that decision.
    pub(super) fn and(self, other: &Self) -> Result<Self, TooLong> {
        if self == *other {
            return Ok(self);
        }

        let mut list = Self(Vec::new());
        for outer in self.0 {
            if !outer.result {
                list.push(outer)?;
                continue;
            }
            for inner in &other.0 {
                if let Some(tests) = both(&outer.tests, &inner.tests) {
                    list.push(Decision { tests, result: inner.result })?;
                }
            }
        }
        Ok(list)
    }

    fn push(&mut self, new: Decision<'a>) -> Result<(), TooLong> {
        self.append(new);
        if self.0.len() > LENGTH_MAX { Err(TooLong) } else { Ok(()) }
    }

    /// Appends a decision unless no call reaches it, and removes those before it that it makes redundant.
    fn append(&mut self, new: Decision<'a>) {
        if self.0.iter().any(|earlier| implies(&new.tests, &earlier.tests)) {
            return;
        }
        while self.0.last().is_some_and(|last| last.result == new.result && implies(&last.tests, &new.tests)) {
            self.0.pop();
        }
        self.0.push(new);
    }
}

fn implies<'a>(narrow: &[Test<'a>], wide: &[Test<'a>]) -> bool {
    wide.iter().all(|wanted| narrow.iter().any(|test| test.implies(wanted)))
}

/// The tests of two decisions together; `None` if no call passes them all.
fn both<'a>(first: &[Test<'a>], second: &[Test<'a>]) -> Option<Vec<Test<'a>>> {
    let mut tests = first.to_vec();
    for mut new in second.iter().cloned() {
        for known in &tests {
            let is_possible = match (&mut new, known) {
                (Test::Methods(own), Test::Methods(others)) => {
                    own.retain(|method| others.contains(method));
                    !own.is_empty()
                }
                (Test::Path(own), Test::Path(other)) => own.overlaps(*other),
                (Test::Issuer(own), Test::Issuer(other)) => *own == *other,
                _ => true,
            };
            if !is_possible {
                return None;
            }
        }

        if !tests.iter().any(|known| known.implies(&new)) {
            tests.retain(|known| !new.implies(known));
            tests.push(new);
        }
    }
    Some(tests)
}
