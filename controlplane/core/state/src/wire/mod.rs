//! Catalog values in Consul's JSON, for responses of the REST API and for filters. The types borrow the stored values.

pub mod check;
pub mod health;
pub mod node;
pub mod proxy;
mod read;
pub mod service;

use serde::Serialize;

pub use read::{OpenEnum, or_default};

/// Defines a list type that holds stored values and serializes each as a row of a JSON response.
#[macro_export]
macro_rules! row_list {
    ($vis:vis $name:ident of $value:ty as $row:ident) => {
        /// A list of rows.
        $vis struct $name($vis Vec<$value>);

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_seq(self.0.iter().map($row::from))
            }
        }
    };
}

/// A JSON object without fields.
#[derive(Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Nothing {}

// The parameter is a reference because serde's `skip_serializing_if` passes one.
#[allow(clippy::trivially_copy_pass_by_ref)]
#[must_use]
pub fn is_zero(port: &u16) -> bool {
    *port == 0
}

/// A hash of bytes that is the same on every machine and in every version of weft (64 bit FNV-1a).
#[must_use]
pub fn stable_hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}
