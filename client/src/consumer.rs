//! The consumers. With a pull consumer, the caller chooses the queues. The other consumers are
//! members of a group, and share the queues of their topics. A push consumer passes each message to
//! a listener. A group consumer returns messages when polled. An ack consumer is a push consumer
//! whose caller receives the messages and acknowledges them later.

mod ack;
mod delivery;
mod filter;
mod group;
mod member;
mod pull;
mod push;
mod start_at;
mod stream;
mod topic_stream;

pub use ack::{AckConsumer, Unacked};
pub use delivery::{Delivery, Verdict};
pub use filter::Filter;
pub use group::{GroupConsumer, GroupConsumerConfig};
pub use member::HandOverHook;
pub use member::config::{ConsumeMode, PushConsumerConfig, Subscription};
pub use pull::{PullConsumer, PullConsumerConfig, PullResult, PullStatus};
pub use push::PushConsumer;
pub use start_at::StartAt;
pub use stream::MessageStream;
pub use topic_stream::TopicStream;
