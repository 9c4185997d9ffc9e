//! What all conversions of Envoy's protobuf messages share: their error, extension points, durations, and the checks for
//! fields that this proxy does not support.

pub(crate) mod refuse;

use std::fs;

use weft_proto::Decode;

/// Why an xDS resource cannot be used: which part of it is invalid or not supported.
pub(crate) type Fault = String;

/// Decodes a protobuf message from the `Any` of an extension point.
pub(crate) fn unpack<M: Decode + weft_proto::Name>(any: &weft_proto::Any) -> Result<M, Fault> {
    if any.type_url != M::type_url() {
        return Err(format!("{} is not supported", any.type_url.rsplit('/').next().unwrap_or_default()));
    }
    M::from_slice(&any.value).map_err(|error| format!("{}: {error}", M::NAME))
}

/// Converts a protobuf duration. A negative one counts as zero.
pub(crate) fn duration(wire: weft_proto::google::protobuf::Duration) -> std::time::Duration {
    let seconds = u64::try_from(wire.seconds);
    let nanos = u32::try_from(wire.nanos);
    seconds.ok().zip(nanos.ok()).map(|(seconds, nanos)| std::time::Duration::new(seconds, nanos)).unwrap_or_default()
}

/// Converts a protobuf duration for which zero means "off".
pub(crate) fn nonzero_duration(wire: weft_proto::google::protobuf::Duration) -> Option<std::time::Duration> {
    let converted = duration(wire);
    (!converted.is_zero()).then_some(converted)
}

/// Reads a file with keys or certificates that a resource names.
pub(crate) fn read_file(path: &str) -> Result<Vec<u8>, Fault> {
    const FILE_MAX: u64 = 4 << 20;
    if fs::metadata(path).is_ok_and(|file| !file.is_file() || file.len() > FILE_MAX) {
        return Err(format!("{path}: expected a regular file of at most {} MiB", FILE_MAX >> 20));
    }
    fs::read(path).map_err(|error| format!("{path}: {error}"))
}
