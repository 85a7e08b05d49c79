//! The protobuf codec of the generated client.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::BufferSettings;
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Initial size of a call's buffers, which grow to the size of each message. tonic's default of
/// 8 KiB is wasteful for a load generator with thousands of open calls.
const BUFFER_BYTES: usize = 64;

/// Number of encoded bytes after which the messages of a stream are handed to HTTP/2.
const CHUNK_BYTES: usize = 64 << 10;

/// A codec that encodes `Sent` and decodes `Received`, and starts with small buffers.
#[derive(Default)]
pub(crate) struct Codec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> tonic::codec::Codec for Codec<Sent, Received>
where
    Sent: Message + 'static,
    Received: Message + Default + 'static,
{
    type Encode = Sent;
    type Decode = Received;
    type Encoder = ProstEncoder<Sent>;
    type Decoder = ProstDecoder<Received>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, CHUNK_BYTES))
    }
}
