//! Limits on a gRPC request that are checked before it is decoded.

use ledgermq_grpc::pb::Code;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::failure::Failure;
use super::rpc::Kind;

/// Maximum size of a `SendMessageRequest`, which is also that of a Remoting frame.
const SEND_BYTES_MAX: usize = 16 << 20;

/// Maximum size in bytes of any request other than a send, and of each command on a telemetry
/// stream.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Maximum number of messages in one send.
const MESSAGES_MAX: usize = 4_096;

/// Maximum number of fields in all messages of one send. Each key and each property is a field.
const FIELDS_MAX: usize = 128 << 10;

/// The field numbers of `SendMessageRequest.messages` and `Message.system_properties`.
const MESSAGES_FIELD: u32 = 1;
const SYSTEM_PROPERTIES_FIELD: u32 = 3;

/// Checks the length that a gRPC request announces against the limit for its kind of call.
pub(super) fn check_length(kind: Kind, bytes: usize) -> Result<(), Failure> {
    let (code, bytes_max) = match kind {
        Kind::Send => (Code::MessageBodyTooLarge, SEND_BYTES_MAX),
        _ => (Code::PayloadTooLarge, REQUEST_BYTES_MAX),
    };
    if bytes > bytes_max {
        return Err(Failure::new(code, format!("the request has {bytes} bytes, the limit is {bytes_max}")));
    }
    Ok(())
}

/// Checks the number of messages, keys and properties in an encoded `SendMessageRequest`. An empty
/// message has two bytes on the wire and hundreds in memory, so decoding could take gigabytes.
pub(super) fn check_send(request: &[u8]) -> Result<(), Failure> {
    let mut field_count = 0;
    for (index, (_, message)) in fields(request).filter(|(number, _)| *number == MESSAGES_FIELD).enumerate() {
        if index >= MESSAGES_MAX {
            let problem = format!("a send may have at most {MESSAGES_MAX} messages: split the batch");
            return Err(Failure::new(Code::PayloadTooLarge, problem));
        }
        for (number, content) in fields(message) {
            field_count += if number == SYSTEM_PROPERTIES_FIELD { 1 + fields(content).count() } else { 1 };
            if field_count > FIELDS_MAX {
                let problem = format!("the messages of a send may have at most {FIELDS_MAX} keys and properties");
                return Err(Failure::new(Code::MessagePropertiesTooLarge, problem));
            }
        }
    }
    Ok(())
}

/// Returns the number and the content of each length-delimited field of an encoded message. The
/// iterator ends at malformed bytes, where decoding fails too.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            if wire_type == WireType::LengthDelimited {
                let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                return Some((number, rest.split_off(..len)?));
            }
            skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use ledgermq_grpc::pb;
    use proptest::prelude::*;
    use prost::Message;

    use super::*;

    fn verdict(messages: Vec<pb::Message>) -> Result<(), Code> {
        check_send(&pb::SendMessageRequest { messages }.encode_to_vec()).map_err(|failure| failure.code)
    }

    #[test]
    fn a_send_with_too_many_messages_or_keys_is_refused() {
        assert_eq!(verdict(vec![pb::Message::default(); MESSAGES_MAX]), Ok(()));
        assert_eq!(verdict(vec![pb::Message::default(); MESSAGES_MAX + 1]), Err(Code::PayloadTooLarge));
        let keys = vec![String::new(); FIELDS_MAX / 2];
        let system_properties = Some(pb::SystemProperties { keys, queue_id: 1, ..Default::default() });
        let message = pb::Message { system_properties, ..Default::default() };
        assert_eq!(verdict(vec![message.clone()]), Ok(()));
        assert_eq!(verdict(vec![message; 2]), Err(Code::MessagePropertiesTooLarge));
    }

    #[test]
    fn a_body_that_looks_like_fields_is_not_counted() {
        let body = [0x0a, 0].repeat(2 * FIELDS_MAX).into();
        assert_eq!(verdict(vec![pb::Message { body, ..Default::default() }]), Ok(()));
    }

    proptest! {
        /// Counting the messages of an encoded send request must find every message that decoding
        /// would allocate.
        #[test]
        fn the_count_agrees_with_the_decoder(bytes in prop::collection::vec(0..20_u8, 0..12)) {
            let counted = fields(&bytes).filter(|(number, _)| *number == MESSAGES_FIELD).count();
            if let Ok(request) = pb::SendMessageRequest::decode(&bytes[..]) {
                prop_assert_eq!(counted, request.messages.len());
            }
        }
    }
}
