//! The shape of a document's type, found by watching what the type asks a deserializer for. Lists of fields that are
//! derived from it contain each new field.

use serde::de::DeserializeOwned;
use weft_codec::{Error, Hint, Source, Token};

/// What a type expects at a path.
pub enum Asked {
    /// A value without parts.
    Plain {
        is_flag: bool,
    },
    /// A block with these fields, and their aliases.
    Fields(&'static [&'static str]),
    List,
    Map,
}

/// The function [`asked`] of one type.
pub type Tracer = fn(&[&'static str]) -> Option<Asked>;

/// What `T` expects at a path; `None`: it has no such path. A step is a field, or anything for an item of a list or a map.
#[must_use]
pub fn asked<T: DeserializeOwned>(path: &[&'static str]) -> Option<Asked> {
    let mut probe = Probe { path, key: None, asked: None };
    weft_codec::decode::<T>(&mut probe).err()?;
    probe.asked
}

/// A source that leads a type along a path, notes what it asks for at the end, and fails.
struct Probe<'a> {
    path: &'a [&'static str],
    /// The key that is read next.
    key: Option<&'static str>,
    asked: Option<Asked>,
}

impl Source for Probe<'_> {
    /// Answers with the next step of the path while there is one. At its end, records what the type asks for.
    fn read(&mut self, hint: Hint<'_>) -> Result<Token<'_>, Error> {
        if let Some(key) = self.key.take() {
            return Ok(Token::Str(key));
        }

        let asked = match (hint, self.path.split_first()) {
            // Descend into a container.
            (Hint::Option, _) => return Ok(Token::Follows),
            (Hint::List, Some((_, rest))) => {
                self.path = rest;
                return Ok(Token::List(None));
            }
            (Hint::Map | Hint::Struct(..), Some((key, rest))) => {
                self.key = Some(*key);
                self.path = rest;
                return Ok(Token::Map(None));
            }

            // The path ends here.
            (Hint::List, None) => Asked::List,
            (Hint::Map, None) => Asked::Map,
            (Hint::Struct(_, fields), None) => Asked::Fields(fields),
            (Hint::Bool, _) => Asked::Plain { is_flag: true },
            (
                Hint::Any(_)
                | Hint::Tuple
                | Hint::Integer(_)
                | Hint::Float
                | Hint::String
                | Hint::Bytes
                | Hint::Enum(_),
                _,
            ) => Asked::Plain { is_flag: false },
        };

        // Only an error stops the type from reading further.
        self.asked = Some(asked);
        Err(Error::new(&"noted"))
    }

    fn advance(&mut self) -> Result<bool, Error> {
        Ok(true)
    }

    fn close(&mut self) -> Result<(), Error> {
        Ok(())
    }
}
