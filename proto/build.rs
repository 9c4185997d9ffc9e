//! Compiles weft's own `.proto` files, without protoc.

use std::error::Error;

/// Each file, with the codec of its services.
const PROTOS: [(&str, &str); 3] = [
    ("weft/certificate/v1/certificate.proto", "crate::codec::SmallBuffers"),
    ("weft/peer/v1/peer.proto", "tonic_prost::ProstCodec"),
    ("weft/probe/v1/probe.proto", "crate::codec::SmallBuffers"),
];

fn main() -> Result<(), Box<dyn Error>> {
    for (proto, codec) in PROTOS {
        println!("cargo::rerun-if-changed={proto}");
        let files = protox::compile([proto], ["."])?;
        // In the generated types, fields of type `bytes` share the memory of the received buffer.
        tonic_prost_build::configure().bytes(".").codec_path(codec).build_transport(false).compile_fds(files)?;
    }
    Ok(())
}
