//! The source for JSON and HCL documents, which decides for each requested type which JSON values it accepts.

// The wildcard arms match `serde_json::Value`, which will not get new variants.
#![allow(clippy::wildcard_enum_match_arm)]

use serde::de::Expected;
use serde_json::Value;
use weft_codec::{Error, Hint, Integer, Source, Token};

use super::contents::Contents;
use super::mismatch::{Cause, Found, Mismatch};
use super::place::{Notes, Place};
use super::{Flavor, weak};

/// A bare number below this many nanoseconds is refused as a duration, because its author probably meant another unit.
const DURATION_MIN: f64 = 1e6;

/// A document that is being decoded.
pub(super) struct Lenient<'a> {
    place: Place<'a>,
    /// The name of a field or variant, which is read before `value`.
    name: Option<&'a str>,
    value: &'a Value,
    /// What `value` was converted to.
    converted: Option<Value>,
    open: Vec<Open<'a>>,
    /// Whether `value` was the last thing read, so that an error of the decoded type is about it.
    is_read: bool,
    /// The fault that is reported if decoding fails now, in place of the type's own error.
    fault: Option<Mismatch>,
}

/// An open list or object.
struct Open<'a> {
    contents: Contents<'a>,
    /// Whether the type accepts any value here. Its errors are then about the whole value.
    is_any: bool,
    /// For a single value that is converted to a list: the fault to report if its item does not decode.
    fault: Option<Mismatch>,
}

impl<'a> Lenient<'a> {
    pub(super) fn new(value: &'a Value, flavor: Flavor) -> Self {
        let place = Place::new(flavor);
        Self { place, name: None, value, converted: None, open: Vec::new(), is_read: false, fault: None }
    }

    pub(super) fn into_notes(self) -> Notes {
        self.place.notes
    }

    /// The fault for the error with which decoding has stopped.
    pub(super) fn explain(&mut self, error: &Error) -> Mismatch {
        if let Some(fault) = self.open.iter_mut().find_map(|open| open.fault.take()).or(self.fault.take()) {
            return fault;
        }
        if !self.is_read {
            self.place.truncate(self.open.iter().rposition(|open| open.is_any).unwrap_or(0));
        }
        self.place.mismatch(Cause::Refused(error.to_string()))
    }

    fn current(&self) -> &Value {
        self.converted.as_ref().unwrap_or(self.value)
    }

    /// Converts a value of a wrong type with the function `wanted`, if the value has only one meaning. Applies only to
    /// config entries and files, because people write them.
    fn convert(&mut self, wanted: fn(&Value) -> Option<Value>) {
        if self.place.flavor != Flavor::Body
            && let Some(converted) = wanted(self.current())
        {
            self.place.note_converted(&converted);
            self.converted = Some(converted);
        }
    }

    fn refuse(&mut self, cause: Cause) -> Error {
        self.fault = Some(self.place.mismatch(cause));
        Error::new(&"refused")
    }

    /// The fault of a value of a wrong type. `wanted` is the name of the expected type in Go.
    fn wrong_type(&self, wanted: &'static str) -> Cause {
        let kind = match self.current() {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        Cause::Type { wanted, found: Found::new(kind, self.current(), wanted) }
    }

    fn mismatch(&mut self, wanted: &'static str) -> Error {
        self.refuse(self.wrong_type(wanted))
    }

    fn enter(&mut self, contents: Contents<'a>, is_any: bool, fault: Option<Mismatch>) -> Token<'static> {
        let token = contents.token();
        self.open.push(Open { contents, is_any, fault });
        self.is_read = false;
        token
    }

    fn any(&mut self) -> Token<'a> {
        match self.value {
            Value::Null => Token::Null,
            Value::Bool(value) => Token::Bool(*value),
            Value::Number(number) => Token::number(number),
            Value::String(text) => Token::Str(text),
            Value::Array(items) => self.enter(Contents::of_list(items), true, None),
            Value::Object(fields) => self.enter(Contents::of_map(fields), true, None),
        }
    }

    /// Whether the value is a duration without a unit. Go reads `interval = 10` as 10 ns, which nobody means.
    fn is_duration_without_unit(&self, wanted: &dyn Expected) -> bool {
        let number = self.value.as_f64().filter(|number| (1.0..DURATION_MIN).contains(number));
        self.place.flavor != Flavor::Body && number.is_some() && wanted.to_string().starts_with("a duration")
    }

    fn integer(&mut self, integer: Integer) -> Result<Token<'static>, Error> {
        self.convert(weak::whole_number);
        let value = self.current();
        let exact = if integer.is_signed { value.as_i64().map(i128::from) } else { value.as_u64().map(i128::from) };
        // Accept floats without a fraction, such as `3.0`.
        let whole = value.as_f64().filter(|n| n.fract() == 0.0 && (0.0..9e15).contains(n)).map(|n| n as i128);
        let Some(number) = exact.or(whole) else { return Err(self.mismatch(name_in_go(integer))) };

        let (min, max) = integer.bounds();
        if self.place.flavor != Flavor::Body && !(min..=max).contains(&number) {
            let fault = format!("expected a number from {min} to {max}, found {value}");
            return Err(self.refuse(Cause::Refused(fault)));
        }
        Ok(u64::try_from(number).map_or(Token::Signed(number as i64), Token::Unsigned))
    }

    fn string(&mut self) -> Result<Token<'_>, Error> {
        if self.place.flavor != Flavor::Body && self.place.is_name() {
            self.convert(weak::name);
        }
        self.convert(weak::text);
        if !self.current().is_string() {
            return Err(self.mismatch("string"));
        }
        Ok(Token::Str(self.current().as_str().unwrap_or_default()))
    }

    fn list(&mut self) -> Result<Token<'static>, Error> {
        let (items, fault) = match self.value {
            Value::Array(items) => (items.as_slice(), None),
            // In HCL, a list with a single block is decoded as the block itself.
            block @ Value::Object(_) => (std::slice::from_ref(block), None),
            single => {
                let fault = self.place.mismatch(self.wrong_type("[]"));
                self.convert(weak::list);
                let Some(Value::Array(items)) = &self.converted else { return Err(self.mismatch("[]")) };
                (&std::slice::from_ref(single)[..items.len()], Some(fault))
            }
        };
        Ok(self.enter(Contents::of_list(items), false, fault))
    }

    fn fields(&mut self, name: &'static str, known: &'static [&'static str]) -> Result<Token<'static>, Error> {
        let fields = match self.value {
            // HCL parsers also represent a block as a list with one object.
            Value::Array(items) if items.len() == 1 => items[0].as_object(),
            other => other.as_object(),
        };
        let Some(fields) = fields else { return Err(self.mismatch(name)) };
        let contents = Contents::of_struct(fields, known, &mut self.place);
        Ok(self.enter(contents, false, None))
    }

    fn variant(&mut self, variants: &'static [&'static str]) -> Result<Token<'static>, Error> {
        let Value::String(text) = self.value else { return Err(self.mismatch("string")) };
        let variant = variants.iter().find(|variant| variant.eq_ignore_ascii_case(text)).copied();
        if variant.is_none() {
            let known: Vec<_> = variants.iter().filter(|v| !v.is_empty()).map(|v| format!("{v:?}")).collect();
            self.fault =
                Some(self.place.mismatch(Cause::Refused(format!("{text:?} is not one of {}", known.join(", ")))));
        }
        self.name = Some(variant.unwrap_or(text));
        Ok(Token::Follows)
    }
}

fn name_in_go(Integer { is_signed, bits }: Integer) -> &'static str {
    match (is_signed, bits) {
        (false, 8) => "uint8",
        (false, 32) => "uint32",
        (false, 64) => "uint64",
        (true, 8) => "int8",
        (true, 16) => "int16",
        (true, 32) => "int32",
        _ => "int",
    }
}

impl Source for Lenient<'_> {
    /// Returns the next token, as the kind of value that `hint` asks for. Fails if the document's value is of another
    /// kind and cannot be converted.
    fn read(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error> {
        // The pending name of a field or variant comes before its value.
        if matches!(hint, Hint::Enum(_)) && self.name.is_some() {
            return Ok(Token::Follows);
        }
        if let Some(name) = self.name.take() {
            return Ok(Token::Str(name));
        }

        self.is_read = true;
        match hint {
            Hint::Any(wanted) if self.is_duration_without_unit(wanted) => {
                Err(self.refuse(Cause::Refused(format!("time: missing unit in duration {}", self.value))))
            }
            Hint::Any(_) | Hint::Bytes | Hint::Tuple => Ok(self.any()),
            Hint::Bool => {
                self.convert(weak::boolean);
                self.current().as_bool().map(Token::Bool).ok_or_else(|| self.mismatch("bool"))
            }
            Hint::Integer(integer) => self.integer(integer),
            Hint::Float => {
                self.convert(weak::number);
                self.current().as_f64().map(Token::F64).ok_or_else(|| self.mismatch("float64"))
            }
            Hint::String => self.string(),
            Hint::Option => Ok(if self.value.is_null() { Token::Null } else { Token::Follows }),
            Hint::List => self.list(),
            Hint::Map => match self.value {
                Value::Object(fields) => Ok(self.enter(Contents::of_map(fields), false, None)),
                _ => Err(self.mismatch("map")),
            },
            Hint::Struct(name, known) => self.fields(name, known),
            Hint::Enum(variants) => self.variant(variants),
        }
    }

    fn advance(&mut self) -> Result<bool, Error> {
        self.converted = None;
        self.fault = None;
        self.is_read = false;
        self.place.truncate(self.open.len().saturating_sub(1));

        let Some(next) = self.open.last_mut().and_then(|open| open.contents.next()) else { return Ok(false) };
        self.place.push(next.step);
        self.name = next.name;
        self.value = next.value;
        Ok(true)
    }

    fn close(&mut self) -> Result<(), Error> {
        self.open.pop();
        self.fault = None;
        self.is_read = false;
        self.place.truncate(self.open.len());
        Ok(())
    }
}
