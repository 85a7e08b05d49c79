//! Tests of the conversion from stored records to gRPC messages.

use std::io::Write;

use bytes::BytesMut;
use ledgermq_protocol::message::record;
use ledgermq_state::apply::harness::message;

use super::*;

/// Encodes a record. `properties` has the form `name=value;name=value`.
fn record_of(topic: &str, body: &[u8], sys_flag: i32, properties: &str) -> Bytes {
    let properties = properties.replace('=', "\u{1}").replace(';', "\u{2}");
    let mut bytes = BytesMut::new();
    record::encode(&record::Message { sys_flag, ..message(topic, 3, body, &properties) }, &mut bytes).unwrap();
    record::patch(&mut bytes, 7, 4_096, 1_700_000_000_123);
    bytes.freeze()
}

fn delivered(record: &Bytes) -> (pb::Message, pb::SystemProperties) {
    let mut message = stored(record, pb::Resource::named("T")).unwrap();
    finish(&mut message);
    let system = message.system_properties.take().unwrap();
    (message, system)
}

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Every delivered message needs a digest (for the Node client), an encoding (for Python) and a
/// born time (for C#). Those clients fail otherwise.
#[test]
fn a_message_has_every_field_that_clients_need() {
    let properties = "TAGS=red;KEYS=a b ;UNIQ_KEY=01AB;__BORNHOST=web-1;WAIT=true;colour=blue;TRACE_CONTEXT=00-1";
    let (message, system) = delivered(&record_of("T", b"abc", 0, properties));
    let expected = [("colour", "blue"), ("TRACE_CONTEXT", "00-1")].map(|(key, value)| (key.into(), value.into()));
    assert_eq!((message.user_properties, &message.body[..]), (HashMap::from(expected), &b"abc"[..]));
    assert_eq!((system.tag(), &system.keys[..], &*system.message_id), ("red", &["a".into(), "b".into()][..], "01AB"));
    assert_eq!((&*system.born_host, system.trace_context()), ("web-1", "00-1"));
    assert_eq!((system.queue_id, system.queue_offset(), system.delivery_attempt()), (3, 7, 1));
    assert_eq!((system.body_encoding(), system.message_type()), (pb::Encoding::Identity, pb::MessageType::Normal));
    assert_eq!(system.store_timestamp, Some(timestamp(1_700_000_000_123)));
    assert!(system.born_timestamp.is_some() && system.dead_letter_queue.is_none());
    let digest = system.body_digest.unwrap();
    assert_eq!((digest.r#type(), &*digest.checksum), (pb::DigestType::Md5, "900150983CD24FB0D6963F7D28E17F72"));
    assert!(delivered(&record_of("T", b"abc", 0, "")).1.message_id.ends_with("0000000000001000"));
}

#[test]
fn the_properties_decide_the_type() {
    for (properties, expected) in [
        ("TRAN_MSG=true;__SHARDINGKEY=k", pb::MessageType::Transaction),
        ("TIMER_DELIVER_MS=5;__SHARDINGKEY=k", pb::MessageType::Delay),
        ("DELAY=3", pb::MessageType::Delay),
        ("__SHARDINGKEY=k", pb::MessageType::Fifo),
        ("_SYS_MSG_PRIORITY_=2", pb::MessageType::Priority),
        ("TRAN_MSG=false", pb::MessageType::Normal),
    ] {
        assert_eq!(delivered(&record_of("T", b"x", 0, properties)).1.message_type(), expected, "{properties}");
    }
}

/// Only a dead letter may report an original topic and message id, although a retried message has
/// the same stored properties.
#[test]
fn a_dead_letter_names_its_origin() {
    let origin = |topic| delivered(&record_of(topic, b"x", 0, "RETRY_TOPIC=T;UNIQ_KEY=01AB")).1.dead_letter_queue;
    assert_eq!(origin("%DLQ%g"), Some(pb::DeadLetterQueue { topic: "T".into(), message_id: "01AB".into() }));
    assert_eq!(origin("%RETRY%g"), None);
}

/// The Rust gRPC client never decompresses, so every format of the official producers must arrive
/// as plain bytes.
#[test]
fn compressed_bodies_arrive_plain() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&[b'a'; 256]).unwrap();
    let plain = delivered(&record_of("T", &[b'a'; 256], 0, ""));
    for (sys_flag, packed) in [
        (0x101, from_hex("04224d186070730b0000001f610100e750616161616100000000")),
        (0x201, from_hex("28b52ffd00584c000010616101007b0a6001010000")),
        (0x301, from_hex("785e4b4c1cd90000b4506101")),
        (0x1, gzip.finish().unwrap()),
    ] {
        assert_eq!(delivered(&record_of("T", &packed, sys_flag, "")), plain, "{sys_flag:#x}");
        assert_eq!(delivered(&record_of("T", &packed, 0, "")).0.body, packed, "a body without the flag is plain");
    }
}

/// A body that is damaged or expands without bound must not fail the other messages of its
/// response.
#[test]
fn a_body_that_cannot_be_decompressed_arrives_as_stored() {
    // A Zstandard frame of 256 blocks, each a run of 128 KiB of zeros.
    let mut bomb = from_hex("28b52ffd0058");
    for block in 0..256_u32 {
        bomb.extend((((128 << 10) << 3) | (1 << 1) | u32::from(block == 255)).to_le_bytes());
    }
    for packed in [&bomb[..], b"garbage"] {
        let (message, system) = delivered(&record_of("T", packed, 0x201, ""));
        assert_eq!((&message.body[..], system.body_encoding()), (packed, pb::Encoding::Gzip));
        assert!(system.body_digest.is_some());
    }
}

#[test]
fn a_damaged_record_is_an_error() {
    for damaged in [record_of("T", b"first", 0, "").slice(..10), Bytes::from_static(&[0; 100])] {
        assert!(stored(&damaged, pb::Resource::default()).is_err());
    }
}

/// The stream of a client that does not read is not polled. That stream must not keep a permit,
/// or a few such clients would stop the large messages of all other clients.
#[tokio::test]
async fn a_stream_that_is_not_polled_keeps_no_permit() {
    let message = pb::Message { body: vec![0_u8; LARGE_BODY_BYTES].into(), ..pb::Message::default() };
    let content = Some(pb::receive_message_response::Content::Message(message));
    let mut stream = Box::pin(finished(vec![pb::ReceiveMessageResponse { content }]));
    let all = FINISHERS.acquire_many(4).await.unwrap();
    assert!(tokio::time::timeout(std::time::Duration::ZERO, stream.next()).await.is_err());
    drop(all);
    let all = tokio::time::timeout(std::time::Duration::from_secs(60), FINISHERS.acquire_many(4)).await;
    drop(all.expect("the stream has kept a permit"));
    assert!(stream.next().await.is_some());
}
