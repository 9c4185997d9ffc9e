//! What a format implements to be decoded.

use serde::de::{Expected, Unexpected};

use crate::Error;

/// A document that is read value by value, in the order in which the values are written.
pub trait Source {
    /// Reads the next value. A list or a map is only opened.
    ///
    /// # Errors
    /// The document is damaged, or the source refuses the value for this hint. The decoder refuses values of a wrong type.
    fn read(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error>;

    /// Moves on in the innermost open list or map. If `true`, an item is read next, or a key and then its value.
    ///
    /// # Errors
    /// The document is damaged.
    fn advance(&mut self) -> Result<bool, Error>;

    /// Closes the innermost open list or map.
    ///
    /// # Errors
    /// It has items that were not read.
    fn close(&mut self) -> Result<(), Error>;

    /// Passes over the next value. The source limits the depth of this recursion.
    ///
    /// # Errors
    /// The document is damaged.
    fn skip(&mut self) -> Result<(), Error> {
        let token = self.read(Hint::Any(&"any value"))?;
        let is_map = matches!(token, Token::Map(_));
        if !is_map && !matches!(token, Token::List(_)) {
            return Ok(());
        }
        while self.advance()? {
            self.skip()?;
            if is_map {
                self.skip()?;
            }
        }
        self.close()
    }

    /// Whether addresses and UUIDs are text.
    fn is_human_readable(&self) -> bool {
        true
    }
}

/// What the decoded type expects next.
#[derive(Clone, Copy)]
pub enum Hint<'a> {
    /// Any value. The argument describes the values that the type accepts.
    Any(&'a dyn Expected),
    Bool,
    Integer(Integer),
    Float,
    String,
    Bytes,
    /// The source answers with [`Token::Null`] or [`Token::Follows`].
    Option,
    List,
    Tuple,
    Map,
    /// A struct with its name, and its fields and their aliases.
    Struct(&'static str, &'static [&'static str]),
    /// An enum with these variants. The source answers with [`Token::Follows`] if the name of the variant stands alone,
    /// and else opens a map from the name to the content.
    Enum(&'static [&'static str]),
}

/// The type of a whole number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Integer {
    pub is_signed: bool,
    pub bits: u8,
}

impl Integer {
    /// The smallest and the largest value.
    #[must_use]
    pub fn bounds(self) -> (i128, i128) {
        let values = 1_i128 << self.bits;
        if self.is_signed { (-values / 2, values / 2 - 1) } else { (0, values - 1) }
    }
}

/// A value without parts, or the beginning of one with parts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Token<'a> {
    Null,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    F32(f32),
    F64(f64),
    Str(&'a str),
    Bytes(&'a [u8]),
    /// A list, with its length if the format has it.
    List(Option<usize>),
    Map(Option<usize>),
    /// The value is still to be read.
    Follows,
}

impl<'a> Token<'a> {
    /// The token of a number of JSON.
    #[must_use]
    pub fn number(number: &serde_json::Number) -> Self {
        let whole = number.as_u64().map(Self::Unsigned).or(number.as_i64().map(Self::Signed));
        whole.unwrap_or(Self::F64(number.as_f64().unwrap_or(f64::NAN)))
    }

    pub(crate) fn unexpected(self) -> Unexpected<'a> {
        match self {
            Self::Null => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(number) => Unexpected::Unsigned(number),
            Self::Signed(number) => Unexpected::Signed(number),
            Self::F32(number) => Unexpected::Float(number.into()),
            Self::F64(number) => Unexpected::Float(number),
            Self::Str(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
            Self::Follows => Unexpected::Option,
        }
    }
}
