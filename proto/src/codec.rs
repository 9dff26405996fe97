//! Messages to and from the bytes of a call, in buffers as large as the messages.
//!
//! tonic's own codec takes 8 KiB twice for each call, and doubles its buffer until a long message fits. In: messages, bytes. Out: the other.
//! Absent: limits on sizes, which are each service's.

use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, EncodeBuf, Encoder};
use tonic_prost::{ProstCodec, ProstDecoder};

/// Holds the request of a get, or the reply to a write.
const BUFFER_BYTES: usize = 256;
/// So much of a stream is encoded before it is sent on; as in tonic.
const YIELD_BYTES: usize = 32 << 10;

/// Writes `T` and reads `U`.
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Codec<T, U>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Codec<T, U> {
        Codec::default()
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstCodec::<T, U>::raw_decoder(self.buffer_settings())
    }
}

impl<T: Message, U> Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode_raw(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}
