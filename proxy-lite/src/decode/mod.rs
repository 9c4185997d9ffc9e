//! What all conversions of Envoy's protobuf messages share: their error, extension points, durations, and the checks for
//! fields that this proxy does not support.

pub(crate) mod refuse;

/// Why an xDS resource cannot be used: which part of it is invalid or not supported.
pub(crate) type Fault = String;

/// Decodes a protobuf message from the `Any` of an extension point.
pub(crate) fn unpack<M: weft_proto::Message + weft_proto::Name + Default>(any: &weft_proto::Any) -> Result<M, Fault> {
    if any.type_url != M::type_url() {
        return Err(format!("{} is not supported", any.type_url.rsplit('/').next().unwrap_or_default()));
    }
    M::decode(any.value.as_slice()).map_err(|error| format!("{}: {error}", M::NAME))
}

/// Converts a protobuf duration. A negative one counts as zero.
pub(crate) fn duration(wire: weft_proto::google::protobuf::Duration) -> std::time::Duration {
    let (seconds, nanos) = (u64::try_from(wire.seconds), u32::try_from(wire.nanos));
    seconds.ok().zip(nanos.ok()).map(|(seconds, nanos)| std::time::Duration::new(seconds, nanos)).unwrap_or_default()
}
