//! Encodes the replicated [`State`] for raft snapshots: a format version, then MessagePack with field names, so that
//! later versions can add fields.

use std::{fmt, io};

use weft_codec::msgpack;
use weft_model::feature::LEVEL;
use weft_model::mutant::{self, Mutant};
use weft_model::names::sharing;

use crate::requests::Requests;
use crate::state::State;

const FORMAT: u8 = 1;

/// The reason why bytes cannot be decoded as a replicated state.
#[derive(Debug)]
pub enum DecodeError {
    /// This version of weft does not know the format version of the encoded state.
    Format(u8),
    /// The feature level of the encoded state is higher than [`LEVEL`], the highest that this version of weft supports.
    Level(u32),
    /// The bytes are damaged, or are not an encoded state.
    Damaged(String),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Consul's snapshots begin with a MessagePack map, whose first byte is at least 0x80.
            Self::Format(0x80..) => f.write_str(
                "this is not a weft snapshot; if it is a snapshot of Consul, \
                 use `weft snapshot inspect` or `weft snapshot restore`",
            ),
            Self::Format(format) => {
                write!(f, "the state has format {format}, but this version of weft supports only format {FORMAT}")
            }
            Self::Level(level) => {
                write!(
                    f,
                    "the state has feature level {level}, but this version of weft supports only {LEVEL}: \
                     use a newer version of weft"
                )
            }
            Self::Damaged(reason) => write!(f, "the state cannot be decoded: {reason}"),
        }
    }
}

impl std::error::Error for DecodeError {}

impl State {
    /// Encodes the state.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // Serializing plain data into memory cannot fail.
        self.encode_to(&mut bytes).expect("a state is plain data");
        bytes
    }

    /// Encodes the state as [`State::encode`] does, as a stream.
    ///
    /// # Errors
    /// Writing to `out` failed.
    pub fn encode_to(&self, out: &mut dyn io::Write) -> io::Result<()> {
        let without_requests;
        let mut state = self;
        if mutant::active(Mutant::SnapshotWithoutRequestIds) {
            without_requests = Self { requests: Requests::default(), ..self.clone() };
            state = &without_requests;
        }
        out.write_all(&[FORMAT])?;
        msgpack::write(out, state)
    }

    /// Decodes a replicated state that [`State::encode`] has encoded.
    ///
    /// # Errors
    /// The format version or the feature level is unknown, or the bytes do not decode.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (format, body) = bytes.split_first().ok_or_else(|| DecodeError::Damaged("it is empty".into()))?;
        if *format != FORMAT {
            return Err(DecodeError::Format(*format));
        }
        let read = sharing(|| msgpack::from_slice::<Self>(body));
        let mut state = read.map_err(|error| DecodeError::Damaged(error.to_string()))?;
        if state.level > LEVEL {
            return Err(DecodeError::Level(state.level));
        }
        state.derive();
        Ok(state)
    }
}
