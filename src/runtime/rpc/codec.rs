//! The codec of all gRPC calls between members: the bytes of tonic's own, with less work.
//!
//! tonic's codec is generic, so each calling package compiles it again, often for size, and it
//! advances its buffer for each field. A heartbeat has thousands of small fields. Here each message
//! is compiled once, for speed, and is read from a slice of the buffer.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The first size of a stream's buffer in each direction. A leader has a stream for each node.
const BUFFER_BYTES: usize = 1 << 10;
/// Waiting messages are sent together up to this size.
const BATCH_BYTES: usize = 32 << 10;

/// A request or response. `build.rs` implements it for each.
pub(crate) trait CallMessage: Sized + Send + 'static {
    /// # Errors
    /// The buffer can't grow.
    fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError>;

    /// # Errors
    /// The bytes are no such message.
    fn from_bytes(bytes: Bytes) -> Result<Self, prost::DecodeError>;
}

macro_rules! call_message {
    ($name:ident) => {
        impl CallMessage for crate::v1::$name {
            #[inline(never)]
            fn write(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
                prost::Message::encode(self, buffer)
            }

            #[inline(never)]
            fn from_bytes(bytes: Bytes) -> Result<Self, prost::DecodeError> {
                prost::Message::decode(bytes)
            }
        }
    };
}
include!(concat!(env!("OUT_DIR"), "/call_messages.rs"));

/// Sends messages of the type `Sent`, and receives those of `Received`.
#[derive(Debug)]
pub(crate) struct MessageCodec<Sent, Received>(PhantomData<(Sent, Received)>);

impl<Sent, Received> Default for MessageCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: CallMessage, Received: CallMessage> Codec for MessageCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<Sent: CallMessage, Received> Encoder for MessageCodec<Sent, Received> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.write(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}

impl<Sent, Received: CallMessage> Decoder for MessageCodec<Sent, Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        let message = Received::from_bytes(buffer.copy_to_bytes(buffer.remaining()));
        // gRPC prescribes this code.
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
    }
}
