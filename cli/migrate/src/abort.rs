//! Ends a link before its promotion, and deletes the copy.

use std::collections::BTreeSet;

use ledgermq_protocol::link::{RelayState, Stage};

use crate::error::{LinkError, Result};
use crate::fence::Members;
use crate::link::Link;
use crate::source::is_users_topic;
use crate::steps::Steps;

impl Link {
    /// Puts back the settings that a relay has changed at the source. Then deletes the copied
    /// messages with their topics, and lets the Raft group serve clients. A later call finishes an
    /// interrupted one. Returns what a forced abort has left to do by hand.
    ///
    /// # Errors
    /// [`LinkError`] if the group is no mirror, or cannot be reached. Unless `is_forced`, also if a
    /// changed broker of the source cannot be reached.
    pub async fn abort(&self, is_forced: bool) -> Result<Option<String>> {
        let (side, name) = (&self.target, self.broker_name());
        let begin = |steps: &mut Steps| {
            if steps.stage != Some(Stage::Aborting) {
                steps.require_copy()?;
            }
            Ok(Stage::Aborting)
        };
        // From this step on, no relay can promote.
        let mut steps = Steps::interject(side, begin).await?;
        let mut left = None;
        if let Some(relay) = steps.progress.relay.clone()
            && let Err(error) = self.undo_relay(&relay).await
        {
            let (why, former) = (error.brief(), Members::new(&self.source, &relay).former_settings());
            let problem = format!("RocketMQ may keep settings of the relay: {why}. Before the relay, {former}");
            if !is_forced {
                return Err(LinkError::stopped(
                    problem,
                    "repeat the command, or add --force and put them back by hand",
                ));
            }
            left = Some(problem);
        }
        steps.progress.relay = None;
        steps.drop_waiting().await?;
        let settings = side.admin.settings(name).await.map_err(LinkError::Target)?;
        let cluster = settings.get("brokerClusterName").map_or("", String::as_str);
        let topics = side.admin.all_topics(name).await.map_err(LinkError::Target)?.topic_config_table;
        // The Raft group had no message when the link began, so all of them are copies.
        let spans = side.spans(topics.keys().filter(|topic| is_users_topic(topic, cluster, name))).await?;
        let used = spans.into_iter().filter(|(_, span)| span.end > 0);
        for topic in BTreeSet::from_iter(used.map(|(queue, _)| queue.topic)) {
            side.admin.delete_topic_on(name, &topic).await.map_err(LinkError::Target)?;
        }
        steps.enter(Stage::Aborted).await.map(|()| left)
    }

    /// Puts the source's settings back, and mends what a fence has done to its pops.
    pub(crate) async fn undo_relay(&self, relay: &RelayState) -> Result<()> {
        let members = Members::new(&self.source, relay);
        let restored = members.restore().await;
        if !relay.unsettled_pops.is_empty() {
            self.source.admin.pin_leader(self.broker_name(), &members.master("").await?.0);
            self.renew_pops(&relay.unsettled_pops).await?;
        }
        restored
    }
}
