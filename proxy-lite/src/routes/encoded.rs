//! Divides an encoded route configuration into its virtual hosts, so that unchanged hosts need not be decoded.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use weft_proto::Decode as _;
use weft_proto::envoy::route::RouteConfiguration;

/// The field `virtual_hosts` of a route configuration.
const HOSTS: (u32, WireType) = (2, WireType::LengthDelimited);
/// The field `name` of a virtual host.
const NAME: (u32, WireType) = (1, WireType::LengthDelimited);

/// The route configuration without its virtual hosts, and the message of each of them.
pub(super) fn split(mut bytes: &[u8]) -> Result<(RouteConfiguration, Vec<&[u8]>), DecodeError> {
    let mut table = RouteConfiguration::default();
    let mut hosts = Vec::new();
    while !bytes.is_empty() {
        let field = take_field(&mut bytes)?;
        match content(field, HOSTS) {
            Some(host) => hosts.push(host),
            None => table.merge_slice(field)?,
        }
    }
    Ok((table, hosts))
}

/// The name of a virtual host, if its message begins with it.
pub(super) fn name(mut host: &[u8]) -> Option<&[u8]> {
    content(take_field(&mut host).ok()?, NAME)
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let whole = *bytes;
    let (tag, wire_type) = decode_key(bytes)?;
    skip_field(wire_type, tag, bytes, DecodeContext::default())?;
    Ok(&whole[..whole.len() - bytes.len()])
}

/// A field without its key and its length; `None` if it has another key.
fn content(mut field: &[u8], key: (u32, WireType)) -> Option<&[u8]> {
    (decode_key(&mut field).ok()? == key && decode_varint(&mut field).is_ok()).then_some(field)
}
