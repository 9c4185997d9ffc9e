//! Matchers: the conditions on requests and connections that routes, filters and listeners share. Each file has one matcher,
//! with its conversion from xDS. Without IO.

mod attributes;
mod called_address;
mod fraction;
mod header;
mod server_names;
mod source_ranges;
mod text;

pub(crate) use attributes::{RequestAttributes, cookie, header_name, is_grpc, query_parameter};
pub(crate) use called_address::CalledAddresses;
pub(crate) use fraction::Fraction;
pub(crate) use header::HeaderMatcher;
pub(crate) use server_names::ServerNames;
pub(crate) use source_ranges::SourceRanges;
pub(crate) use text::{REGEX_BYTES_MAX, TextMatcher};
