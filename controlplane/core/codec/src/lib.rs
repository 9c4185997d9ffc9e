//! The one `Serializer` and the one `Deserializer` through which weft's types are written and read.
//!
//! ```text
//! a type's Serialize   -> Encoder -> dyn Sink   -> JSON, a serde_json::Value or MessagePack
//! a type's Deserialize <- Decoder <- dyn Source <- JSON, MessagePack or a document of weft-model
//! ```
//!
//! The compiler generates a type's serde code once for each serializer, deserializer, reader and writer that the type
//! meets. Here the format is a trait object, so each type has one encoder and one decoder in the binary. The bytes are
//! those of `serde_json`, and of `rmp_serde` with field names.

mod decoder;
mod encoder;
mod error;
pub mod json;
pub mod msgpack;
mod source;

pub use decoder::decode;
pub use encoder::Encode;
pub use error::Error;
pub use source::{Hint, Integer, Source, Token};
