//! The setters that the configs of all group members have in common.

/// Defines the common setters inside a config's `impl` block. The configs cannot share a struct
/// instead, because their fields are released API.
macro_rules! member_setters {
    () => {
        /// Subscribes to a topic. `tags` is `*` for all messages, or tags separated by `||`.
        pub fn with_subscription(self, topic: impl Into<String>, tags: impl Into<String>) -> Self {
            self.with_filtered(topic, $crate::Filter::Tags(tags.into()))
        }

        /// Subscribes to the messages of a topic that match `filter`.
        pub fn with_filtered(mut self, topic: impl Into<String>, filter: $crate::Filter) -> Self {
            self.subscriptions.push($crate::Subscription { topic: topic.into(), filter });
            self
        }

        /// Sets [`Self::start_at`].
        pub fn with_start_at(mut self, start_at: $crate::StartAt) -> Self {
            self.start_at = start_at;
            self
        }

        /// Sets [`Self::commit_interval`].
        pub fn with_commit_interval(mut self, interval: std::time::Duration) -> Self {
            self.commit_interval = interval;
            self
        }

        /// Sets [`Self::buffer_messages_max`].
        pub fn with_buffer_messages_max(mut self, messages: usize) -> Self {
            self.buffer_messages_max = messages;
            self
        }

        /// Sets [`Self::buffer_bytes_max`].
        pub fn with_buffer_bytes_max(mut self, bytes: usize) -> Self {
            self.buffer_bytes_max = bytes;
            self
        }

        /// Sets [`Self::buffer_bytes_total_max`].
        pub fn with_buffer_bytes_total_max(mut self, bytes: usize) -> Self {
            self.buffer_bytes_total_max = bytes;
            self
        }

        /// Sets [`Self::pull_batch`].
        pub fn with_pull_batch(mut self, messages: u32) -> Self {
            self.pull_batch = messages;
            self
        }

        /// Sets [`Self::pull_wait`].
        pub fn with_pull_wait(mut self, wait: std::time::Duration) -> Self {
            self.pull_wait = wait;
            self
        }

        /// Sets [`Self::rebalance_interval`].
        pub fn with_rebalance_interval(mut self, interval: std::time::Duration) -> Self {
            self.rebalance_interval = interval;
            self
        }

        /// Sets [`Self::skip_damaged`].
        pub fn with_skip_damaged(mut self, skip: bool) -> Self {
            self.skip_damaged = skip;
            self
        }

        /// Sets [`Self::hand_over_wait`].
        pub fn with_hand_over_wait(mut self, wait: std::time::Duration) -> Self {
            self.hand_over_wait = wait;
            self
        }

        /// Sets [`Self::before_hand_over`].
        pub fn with_before_hand_over<F, Fut>(mut self, hook: F) -> Self
        where
            F: Fn($crate::MessageQueue) -> Fut + Send + Sync + 'static,
            Fut: Future<Output = ()> + Send + 'static,
        {
            self.before_hand_over = Some($crate::HandOverHook::new(hook));
            self
        }
    };
}

pub(in crate::consumer) use member_setters;
