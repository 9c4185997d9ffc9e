//! The expression tree of a filter. Its conditions are first of type [`Written`], and after the check of type
//! `Condition`.

/// A boolean combination of a filter's conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expression<C> {
    /// `or`
    Any(Vec<Expression<C>>),
    /// `and`
    All(Vec<Expression<C>>),
    Not(Box<Expression<C>>),
    Condition(C),
}

impl<C> Expression<C> {
    pub(super) fn holds(&self, decide: &impl Fn(&C) -> bool) -> bool {
        match self {
            Self::Any(parts) => parts.iter().any(|part| part.holds(decide)),
            Self::All(parts) => parts.iter().all(|part| part.holds(decide)),
            Self::Not(inner) => !inner.holds(decide),
            Self::Condition(condition) => decide(condition),
        }
    }

    pub(super) fn try_map<D, E>(self, map: &impl Fn(C) -> Result<D, E>) -> Result<Expression<D>, E> {
        let all = |parts: Vec<Self>| parts.into_iter().map(|part| part.try_map(map)).collect::<Result<Vec<_>, E>>();
        Ok(match self {
            Self::Any(parts) => Expression::Any(all(parts)?),
            Self::All(parts) => Expression::All(all(parts)?),
            Self::Not(inner) => Expression::Not(Box::new(inner.try_map(map)?)),
            Self::Condition(condition) => Expression::Condition(map(condition)?),
        })
    }
}

/// A parsed condition of a filter that was not yet checked against the type of the filtered elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Written {
    /// The names in the condition's selector, outermost first.
    pub(super) selector: Vec<String>,
    pub(super) operator: Operator,
    /// The condition's operand. Empty for operators that have none.
    pub(super) value: String,
}

/// The operator of a filter's condition. `contains` is parsed as [`Operator::In`] with swapped operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    In,
    NotIn,
    IsEmpty,
    IsNotEmpty,
    Matches,
    NotMatches,
}

impl Operator {
    /// The filter operator's name in error messages.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Equal => "Equal",
            Self::NotEqual => "Not Equal",
            Self::In => "In",
            Self::NotIn => "Not In",
            Self::IsEmpty => "Is Empty",
            Self::IsNotEmpty => "Is Not Empty",
            Self::Matches => "Matches",
            Self::NotMatches => "Not Matches",
        }
    }

    /// Whether a condition with this operator holds for a missing map key.
    pub(super) const fn holds_for_nothing(self) -> bool {
        matches!(self, Self::NotEqual | Self::NotIn | Self::IsEmpty | Self::NotMatches)
    }
}
