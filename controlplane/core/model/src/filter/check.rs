//! Checks the conditions of a filter against the type of the filtered elements.

use std::num::IntErrorKind;

use regex::{Regex, RegexBuilder};

use super::FilterError;
use super::expression::{Operator, Written};
use super::schema::Schema;

/// The largest size of a filter's compiled regular expression, in bytes.
const REGEX_MAX_BYTES: usize = 1 << 20;

/// A condition of a filter, checked against the type of the filtered elements.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) steps: Vec<Step>,
    pub(super) operator: Operator,
    pub(super) value: Value,
}

/// A step of the path from a filtered element to the value that a condition tests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A field of an object. If the JSON omits it, it has the zero value of its type.
    Field(String),
    /// A key of a map, which may be missing.
    Key(String),
    /// All items of a list.
    Each,
}

/// The operand of a filter's condition.
#[derive(Debug)]
pub(super) enum Value {
    Nothing,
    Text(String),
    Int(i64),
    Bool(bool),
    Pattern(Regex),
}

impl Condition {
    pub(super) fn check(written: Written, schema: &'static Schema) -> Result<Self, FilterError> {
        let Written { selector, operator, value } = written;
        let (steps, leaf) = resolve(&selector, schema)?;
        let shown = selector.join(".");
        if !leaf.allows(operator) {
            return Err(FilterError::InvalidOperator { operator: operator.as_str(), selector: shown });
        }
        Ok(Self { steps, operator, value: coerce(&value, operator, leaf, &shown)? })
    }
}

/// Resolves a filter's selector to a path and the type of its value. Errors show the selector up to the first unknown
/// name.
fn resolve(selector: &[String], schema: &'static Schema) -> Result<(Vec<Step>, &'static Schema), FilterError> {
    let mut steps = Vec::with_capacity(selector.len());
    let mut here = schema;
    for (position, name) in selector.iter().enumerate() {
        while let Schema::List(item) = here {
            steps.push(Step::Each);
            here = item;
        }

        let inner = match here {
            Schema::Fields(fields) => {
                steps.push(Step::Field(name.clone()));
                fields.iter().find(|(field, _)| field == name).map(|(_, inner)| inner)
            }
            Schema::Map(inner) => {
                steps.push(Step::Key(name.clone()));
                Some(*inner)
            }
            Schema::Text | Schema::Int | Schema::Bool | Schema::List(_) => None,
        };
        here = inner.ok_or_else(|| FilterError::UnknownSelector(selector[..=position].join(".")))?;
    }
    Ok((steps, here))
}

fn coerce(text: &str, operator: Operator, leaf: &Schema, selector: &str) -> Result<Value, FilterError> {
    let failed =
        |reason: String| FilterError::InvalidValue { value: text.to_owned(), selector: selector.to_owned(), reason };
    match operator {
        Operator::IsEmpty | Operator::IsNotEmpty => Ok(Value::Nothing),
        Operator::In | Operator::NotIn => Ok(Value::Text(text.to_owned())),
        Operator::Matches | Operator::NotMatches => {
            let built = RegexBuilder::new(text).size_limit(REGEX_MAX_BYTES).build();
            built.map(Value::Pattern).map_err(|error| {
                let reason = error.to_string();
                let reason = reason.lines().last().unwrap_or_default().trim();
                FilterError::InvalidPattern { pattern: text.to_owned(), reason: reason.to_owned() }
            })
        }
        Operator::Equal | Operator::NotEqual => match leaf {
            Schema::Int => text.parse().map(Value::Int).map_err(|error| failed(int_error(text, &error))),
            Schema::Bool => crate::go_text::boolean(text)
                .map(Value::Bool)
                .ok_or_else(|| failed(format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))),
            Schema::Text | Schema::List(_) | Schema::Map(_) | Schema::Fields(_) => Ok(Value::Text(text.to_owned())),
        },
    }
}

fn int_error(text: &str, error: &std::num::ParseIntError) -> String {
    let too_big = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
    let reason = if too_big { "value out of range" } else { "invalid syntax" };
    format!("strconv.ParseInt: parsing {text:?}: {reason}")
}
