//! The codec of gRPC streams that thousands of proxies keep open.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// tonic's codec for protobuf, without the 8 KiB that it reserves for each direction of a stream.
#[derive(Default)]
pub(crate) struct SmallBuffers<T, U>(PhantomData<(T, U)>);

fn settings() -> BufferSettings {
    BufferSettings::new(64, 32 << 10)
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(settings())
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(settings())
    }
}
