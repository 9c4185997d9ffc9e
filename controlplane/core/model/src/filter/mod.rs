//! Consul's filter language: boolean expressions over the elements of a list, as in the `filter` parameter of the REST
//! API, the subsets of a `service-resolver` and the selectors of binding rules.
//!
//! ```text
//! text --syntax--> Expression --check against a Schema--> Filter --keep(row)--> bool
//! ```
//!
//! Rows are JSON values in the format of API responses.

mod check;
mod evaluate;
mod expression;
mod parser;
pub(crate) mod schema;

use std::cell::Cell;

use serde_json::Value;

use check::Condition;
use evaluate::MissingKey;
use expression::{Expression, Operator, Written};

pub use schema::{
    CATALOG_ROW, CHECK, CLAIMS, HEALTH_ROW, INTENTION, MEMBER, NODE, NODE_DUMP, SERVICE, SERVICE_ACCOUNT, Schema, entry,
};

/// A filter that was checked against the type of the filtered elements.
#[derive(Debug)]
pub struct Filter(Expression<Condition>);

impl Filter {
    /// Parses a filter for elements of the type `schema`.
    ///
    /// # Errors
    /// Consul's error text for a syntax error, or for an invalid selector, operator or value.
    pub fn parse(text: &str, schema: &'static Schema) -> Result<Self, FilterError> {
        let expression = parser::parse(text).map_err(FilterError::Syntax)?;
        expression.try_map(&|condition| Condition::check(condition, schema)).map(Self)
    }

    /// Whether the filter matches the element.
    #[must_use]
    pub fn keep(&self, row: &Value) -> bool {
        self.0.holds(&|condition| condition.holds(row, MissingKey::HasNoValue))
    }

    /// Whether the filter matches the element, and would also match if missing keys of maps had empty values. Filters
    /// that grant access use this: to [`Self::keep`], a missing key fulfils `value.team != ""`.
    #[must_use]
    pub fn grants(&self, row: &Value) -> bool {
        self.keep(row) && self.0.holds(&|condition| condition.holds(row, MissingKey::IsEmpty))
    }
}

/// Checks only the syntax of a filter, not its selectors.
///
/// # Errors
/// Consul's error text for a syntax error.
pub fn check_syntax(text: &str) -> Result<(), FilterError> {
    parser::parse(text).map(drop).map_err(FilterError::Syntax)
}

/// The number of regular expressions in a filter, each of which can take a megabyte; 0 if the syntax is invalid.
#[must_use]
pub fn count_patterns(text: &str) -> usize {
    if !text.contains("matches") {
        return 0;
    }
    let count = Cell::new(0);
    let add = |found: Written| {
        count.set(count.get() + usize::from(matches!(found.operator, Operator::Matches | Operator::NotMatches)));
        Ok::<_, String>(())
    };
    parser::parse(text).and_then(|expression| expression.try_map(&add)).map_or(0, |_| count.get())
}

/// Why a filter is invalid. The messages are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("{0}")]
    Syntax(String),
    #[error("Selector {0:?} is not valid")]
    UnknownSelector(String),
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    InvalidOperator { operator: &'static str, selector: String },
    #[error("Failed to coerce value {value:?} for selector {selector:?}: {reason}")]
    InvalidValue { value: String, selector: String, reason: String },
    #[error("Failed to compile regular expression {pattern:?}: {reason}")]
    InvalidPattern { pattern: String, reason: String },
}

crate::into_message!(FilterError);
