//! One stored message of either side, and the queue that holds it.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{self, DecodeError, RecordRef, Records};
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;

/// A queue of the broker name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Queue {
    pub(crate) topic: String,
    pub(crate) id: u32,
}

impl Queue {
    pub(crate) fn new(topic: &str, id: u32) -> Queue {
        Queue { topic: topic.to_owned(), id }
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "queue {} of topic {:?}", self.id, self.topic)
    }
}

/// A message in a user's queue, which may be the delivery of one that has waited.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) send_id: u128,
    pub(crate) tries: i32,
    pub(crate) store_ms: u64,
}

/// A well-formed record.
#[derive(Debug, Clone)]
pub(crate) struct Record {
    bytes: Bytes,
    /// The offset in its queue.
    pub(crate) offset: u64,
    /// The position in its side's log.
    pub(crate) position: u64,
    pub(crate) store_ms: u64,
}

impl Record {
    /// Splits a response into its records.
    pub(crate) fn all_of(body: &Bytes) -> Result<Vec<Record>, DecodeError> {
        let record = |it: RecordRef<'_>| Record {
            bytes: body.slice_ref(it.bytes()),
            offset: it.queue_offset() as u64,
            position: it.physical_offset() as u64,
            store_ms: it.store_timestamp_ms() as u64,
        };
        Records::new(body).map(|decoded| decoded.map(record)).collect()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn view(&self) -> RecordRef<'_> {
        RecordRef::decode(&self.bytes).expect("the record has been decoded before")
    }

    pub(crate) fn property(&self, name: &str) -> Option<&str> {
        properties::get(self.view().properties(), name)
    }

    /// Returns the queue that a waiting record names.
    pub(crate) fn real_queue(&self) -> Option<Queue> {
        Some(Queue::new(self.property(name::REAL_TOPIC)?, self.property(name::REAL_QID)?.parse().ok()?))
    }

    /// Whether the source has appended this timer again, because it is due beyond its timer wheel.
    pub(crate) fn is_rolled(&self) -> bool {
        self.property("TIMER_ROLL_TIMES").is_some()
    }

    pub(crate) fn set_store_ms(&mut self, store_ms: u64) {
        let mut bytes = BytesMut::from(self.bytes());
        record::patch(&mut bytes, self.offset as i64, self.position as i64, store_ms as i64);
        (self.bytes, self.store_ms) = (bytes.freeze(), store_ms);
    }

    /// Returns a hash of all that a copy keeps unchanged, except the store time.
    pub(crate) fn fingerprint(&self) -> u64 {
        let it = self.view().message();
        let flags = (it.flag, it.sys_flag & !(sys_flag::STORE_HOST_V6 | sys_flag::BORN_HOST_V6));
        let birth = (it.born_timestamp_ms, it.born_host.ip().to_canonical(), it.born_host.port());
        let content = (it.properties, it.body.len(), self.view().stored_body_crc());
        hash(&(it.topic, it.queue_id, self.offset, flags, birth, it.reconsume_times, content))
    }

    pub(crate) fn arrival(&self) -> Arrival {
        Arrival { send_id: self.send_id(), tries: self.view().reconsume_times(), store_ms: self.store_ms }
    }

    /// Returns what all records of one send have in common: the one that waits, each repetition of
    /// that, and the delivered one. It has 128 bits, because a collision would drop a message.
    pub(crate) fn send_id(&self) -> u128 {
        let it = self.view();
        let queue = self.real_queue().filter(|_| names::is_system_topic(it.topic()));
        let queue = queue.unwrap_or_else(|| Queue::new(it.topic(), it.queue_id() as u32));
        let send = (&queue, self.property(name::UNIQ_KEY), it.born_timestamp_ms(), it.stored_body_crc());
        u128::from(hash(&(0, send))) << 64 | u128::from(hash(&(1, send)))
    }
}

pub(crate) fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns a record of the topic T for a test.
#[cfg(test)]
pub(crate) fn example<'a>(change: impl FnOnce(&mut record::Message<'a>), offset: usize, position: u64) -> Record {
    let (host, mut bytes) = ("127.0.0.1:1".parse().unwrap(), BytesMut::new());
    let mut message = record::Message {
        topic: "T",
        queue_id: 0,
        flag: 0,
        sys_flag: 0,
        born_timestamp_ms: 1,
        born_host: host,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"",
        properties: "",
    };
    change(&mut message);
    record::encode(&message, &mut bytes).unwrap();
    record::patch(&mut bytes, offset as i64, position as i64, 1);
    Record::all_of(&bytes.freeze()).unwrap().remove(0)
}
