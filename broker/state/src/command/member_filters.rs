//! The command that stores the filters of a consumer group whose members filter a topic
//! differently. A new leader thereby knows the filters of members that it has not met yet.

use prost::Message;

/// The format level that introduced [`SetMemberFilters`].
pub const MEMBER_FILTERS_LEVEL: u32 = 3;

/// Maximum size of an encoded [`SetMemberFilters`] in bytes.
pub(super) const BYTES_MAX: usize = 16 << 10;

/// Replaces the stored filters with which the members of a consumer group read a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetMemberFilters {
    /// The consumer group whose members have the filters.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Name of the filtered topic.
    #[prost(string, tag = "2")]
    pub topic: String,
    /// Raft index that created the topic.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// The different filters. An empty list deletes the stored filters.
    #[prost(message, repeated, tag = "4")]
    pub filters: Vec<MemberFilter>,
}

/// The filter of some members of a consumer group, as text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct MemberFilter {
    /// Whether the expression is SQL92. Otherwise the expression lists tags.
    #[prost(bool, tag = "1")]
    pub is_sql: bool,
    /// The filter expression, as a member has sent it.
    #[prost(string, tag = "2")]
    pub expression: String,
}
