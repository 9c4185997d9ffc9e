//! Reads MessagePack without extension types.

// The wildcard arms match the markers of MessagePack, which will not get new ones.
#![allow(clippy::wildcard_enum_match_arm)]

use rmp::Marker;

use crate::{Error, Hint, Source, Token};

/// The most lists and maps that can be open.
const DEPTH_MAX: usize = 1024;

/// The values of MessagePack in memory. A string that is not UTF-8 is read as bytes.
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The items that are left in each open list and map.
    open: Vec<usize>,
    is_incomplete: bool,
}

impl<'a> Reader<'a> {
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, open: Vec::new(), is_incomplete: false }
    }

    /// The bytes that were not read.
    #[must_use]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Whether reading has failed because the bytes end within a value.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    #[cold]
    fn incomplete(&mut self) -> Error {
        self.is_incomplete = true;
        Error::new(&"the MessagePack ends within a value")
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        self.rest.split_off(..length).ok_or_else(|| self.incomplete())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let Some((bytes, rest)) = self.rest.split_first_chunk() else { return Err(self.incomplete()) };
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads the length of a value, which has `width` bytes.
    fn length(&mut self, width: usize) -> Result<usize, Error> {
        Ok(self.take(width)?.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    }

    fn string(&mut self, length: usize) -> Result<Token<'a>, Error> {
        let bytes = self.take(length)?;
        Ok(str::from_utf8(bytes).map_or(Token::Bytes(bytes), Token::Str))
    }

    fn enter(&mut self, length: usize) -> Result<Option<usize>, Error> {
        if self.open.len() == DEPTH_MAX {
            return Err(Error::new(&format_args!("the MessagePack is nested deeper than {DEPTH_MAX} levels")));
        }
        self.open.push(length);
        // Each item has a byte or more, so a false length reserves no more memory than the input warrants.
        Ok(Some(length.min(self.rest.len())))
    }
}

impl Source for Reader<'_> {
    fn read(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error> {
        let Some((&first, rest)) = self.rest.split_first() else { return Err(self.incomplete()) };
        let marker = Marker::from_u8(first);
        let is_map = matches!(marker, Marker::FixMap(_) | Marker::Map16 | Marker::Map32);
        // Leave the marker unread: it belongs to the value inside the option or enum.
        if matches!(hint, Hint::Option if marker != Marker::Null) || matches!(hint, Hint::Enum(_) if !is_map) {
            return Ok(Token::Follows);
        }

        self.rest = rest;
        let length = match marker {
            Marker::FixStr(length) | Marker::FixArray(length) | Marker::FixMap(length) => length.into(),
            Marker::Str8 | Marker::Bin8 => self.length(1)?,
            Marker::Str16 | Marker::Bin16 | Marker::Array16 | Marker::Map16 => self.length(2)?,
            Marker::Str32 | Marker::Bin32 | Marker::Array32 | Marker::Map32 => self.length(4)?,
            _ => 0,
        };

        Ok(match marker {
            Marker::Null => Token::Null,
            Marker::True => Token::Bool(true),
            Marker::False => Token::Bool(false),
            Marker::FixPos(number) => Token::Unsigned(number.into()),
            Marker::U8 => Token::Unsigned(u8::from_be_bytes(self.array()?).into()),
            Marker::U16 => Token::Unsigned(u16::from_be_bytes(self.array()?).into()),
            Marker::U32 => Token::Unsigned(u32::from_be_bytes(self.array()?).into()),
            Marker::U64 => Token::Unsigned(u64::from_be_bytes(self.array()?)),
            Marker::FixNeg(number) => Token::Signed(number.into()),
            Marker::I8 => Token::Signed(i8::from_be_bytes(self.array()?).into()),
            Marker::I16 => Token::Signed(i16::from_be_bytes(self.array()?).into()),
            Marker::I32 => Token::Signed(i32::from_be_bytes(self.array()?).into()),
            Marker::I64 => Token::Signed(i64::from_be_bytes(self.array()?)),
            Marker::F32 => Token::F32(f32::from_be_bytes(self.array()?)),
            Marker::F64 => Token::F64(f64::from_be_bytes(self.array()?)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => self.string(length)?,
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => Token::Bytes(self.take(length)?),
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => Token::List(self.enter(length)?),
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => Token::Map(self.enter(length)?),
            _ => return Err(Error::new(&format_args!("expected a value without an extension type, found {first:#x}"))),
        })
    }

    fn advance(&mut self) -> Result<bool, Error> {
        let Some(left @ 1..) = self.open.last_mut() else { return Ok(false) };
        *left -= 1;
        Ok(true)
    }

    fn close(&mut self) -> Result<(), Error> {
        match self.open.pop() {
            Some(left @ 1..) => Err(Error::new(&format_args!("{left} more items than the type has"))),
            Some(0) | None => Ok(()),
        }
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}
