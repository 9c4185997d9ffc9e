//! A condition on a header of a request, as in the matches of routes.

use std::ops::Range;

use weft_proto::envoy::route::HeaderMatcher as Wire;
use weft_proto::envoy::route::header_matcher::HeaderMatchSpecifier as Specifier;

use super::attributes::{RequestAttributes, header_name};
use super::text::TextMatcher;
use crate::decode::Fault;

#[derive(Clone, Debug)]
pub(crate) struct HeaderMatcher {
    /// The name of the header in lower case, or a pseudo-header such as `:method`.
    name: String,
    test: Test,
    is_inverted: bool,
    /// A request without the header counts as one with an empty value.
    treats_missing_as_empty: bool,
}

#[derive(Clone, Debug)]
enum Test {
    Present(bool),
    Text(TextMatcher),
    Number(Range<i64>),
}

impl HeaderMatcher {
    pub(crate) fn read(wire: &Wire) -> Result<Self, Fault> {
        let name = header_name(&wire.name);
        Ok(Self {
            test: match &wire.header_match_specifier {
                None => Test::Present(true),
                Some(Specifier::PresentMatch(is_present)) => Test::Present(*is_present),
                Some(Specifier::RangeMatch(range)) => Test::Number(range.start..range.end),
                Some(Specifier::StringMatch(text)) => Test::Text(TextMatcher::read(text)?),
                Some(_) => return Err(format!("the condition on the header {name} needs a string_match")),
            },
            is_inverted: wire.invert_match,
            treats_missing_as_empty: wire.treat_missing_header_as_empty,
            name,
        })
    }

    /// Whether the request fulfils the condition. If the request has several headers with this name, one of them has to
    /// fit, as in Envoy since version 1.39.
    pub(crate) fn holds(&self, request: &dyn RequestAttributes) -> bool {
        let mut is_present = false;
        let mut fits = false;
        let mut see = |value: &[u8]| {
            is_present = true;
            fits = fits || self.test.fits(value);
        };
        request.each_value(&self.name, &mut see);
        if !is_present && self.treats_missing_as_empty {
            is_present = true;
            fits = self.test.fits(b"");
        }
        match self.test {
            Test::Present(wanted) => (is_present == wanted) != self.is_inverted,
            // A missing header does not fulfil an inverted condition either.
            Test::Text(_) | Test::Number(_) => is_present && fits != self.is_inverted,
        }
    }
}

impl Test {
    fn fits(&self, value: &[u8]) -> bool {
        match self {
            Self::Present(_) => true,
            Self::Text(text) => text.matches(value),
            Self::Number(range) => {
                let number = std::str::from_utf8(value.trim_ascii()).ok().and_then(|text| text.parse().ok());
                number.is_some_and(|number| range.contains(&number))
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::borrow::Cow;
    use weft_proto::message;

    use weft_proto::envoy::kind::Int64Range;
    use weft_proto::envoy::matcher::StringMatcher;
    use weft_proto::envoy::matcher::string_matcher::MatchPattern;

    use super::*;

    /// The values of the header `x` in a request, and whether the condition holds.
    type Case = (&'static [&'static str], bool);

    /// A request with these values of the header `x`.
    struct Values(&'static [&'static str]);

    impl RequestAttributes for Values {
        fn path(&self) -> &[u8] {
            b"/"
        }

        fn header(&self, name: &str) -> Option<Cow<'_, [u8]>> {
            assert_eq!(name, "x");
            (!self.0.is_empty()).then(|| Cow::Owned(self.0.join(",").into_bytes()))
        }

        fn each_value(&self, name: &str, see: &mut dyn FnMut(&[u8])) {
            assert_eq!(name, "x");
            self.0.iter().for_each(|value| see(value.as_bytes()));
        }
    }

    /// The expected results are those of Envoy 1.40.
    #[test]
    fn a_condition_holds_as_in_envoy() {
        let exact = |text: &str| {
            let exact = Some(MatchPattern::Exact(text.to_owned()));
            Some(Specifier::StringMatch(message!(StringMatcher { ignore_case: false, match_pattern: exact })))
        };
        let range = Some(Specifier::RangeMatch(message!(Int64Range { start: 10, end: 20 })));
        let plain = (false, false);
        let inverted = (true, false);
        let or_empty = (false, true);
        let both = (true, true);
        let cases: [(_, _, &[Case]); 14] = [
            (exact("a"), plain, &[(&["a", "b"], true), (&["b", "a"], true), (&["a,b"], false), (&[], false)]),
            (exact("a,b"), plain, &[(&["a", "b"], false), (&["a,b"], true)]),
            (exact("a"), inverted, &[(&["a", "b"], false), (&["b"], true), (&[""], true), (&[], false)]),
            (exact("a"), both, &[(&[], true), (&["a"], false)]),
            (exact(""), or_empty, &[(&[], true), (&[""], true), (&["a"], false)]),
            (exact(""), plain, &[(&[], false), (&[""], true)]),
            (None, plain, &[(&[], false), (&[""], true)]),
            (None, inverted, &[(&[], true), (&[""], false)]),
            (Some(Specifier::PresentMatch(true)), or_empty, &[(&[], true)]),
            (Some(Specifier::PresentMatch(false)), plain, &[(&[], true), (&[""], false)]),
            (Some(Specifier::PresentMatch(false)), inverted, &[(&[], false), (&[""], true)]),
            (Some(Specifier::PresentMatch(false)), or_empty, &[(&[], false)]),
            (
                range.clone(),
                plain,
                &[(&["10"], true), (&["20"], false), (&["+15 "], true), (&["30", "15"], true), (&["15,16"], false)],
            ),
            (range, inverted, &[(&["15"], false), (&["a"], true), (&[], false)]),
        ];
        for (specifier, (invert_match, treat_missing_header_as_empty), requests) in cases {
            let name = "X".to_owned();
            let wire =
                message!(Wire { name, invert_match, treat_missing_header_as_empty, header_match_specifier: specifier });
            let matcher = HeaderMatcher::read(&wire).unwrap();
            for (values, wanted) in requests {
                assert_eq!(matcher.holds(&Values(values)), *wanted, "{wire:?} {values:?}");
            }
        }
    }
}
