//! The task that logs each consumer group's losses on the leader, just after their deletion.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_state::tables::Statement;

use crate::replica::Replica;

/// Shortest time between two looks at the deletions.
const PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of lines per look. One deletion can affect thousands of abandoned groups.
const LINES_MAX: usize = 32;

/// A loss that is older than this belongs to an earlier deletion, which has had its line.
const FRESH_MS: u64 = 10_000;

/// Runs until it is dropped.
pub async fn log_losses(replica: Arc<Replica>) {
    let mut deletions = replica.tables().watch_deletions();
    let mut logged_index = *deletions.borrow_and_update();
    while deletions.changed().await.is_ok() {
        let after_index = std::mem::replace(&mut logged_index, *deletions.borrow_and_update());
        if replica.serves() {
            let replica = Arc::clone(&replica);
            _ = tokio::task::spawn_blocking(move || log_after(&replica, after_index)).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Logs the losses by the deletions after a Raft index.
fn log_after(replica: &Replica, index: u64) {
    let (tables, now_ms) = (replica.tables(), replica.log.time_ms());
    let (topics, closed) = tables.with_accounts(|accounts| {
        let topics = accounts.deletions.iter().filter(|(_, deletions)| deletions.index > index);
        let closed = accounts.books.iter().filter(|(_, book)| book.closed_index > index);
        (
            Vec::from_iter(topics.map(|(topic, _)| Arc::clone(&topic.name))),
            Vec::from_iter(closed.filter_map(|(key, book)| Statement::closed(key, book))),
        )
    });
    let open = topics.iter().filter_map(|name| tables.topic(name)).flat_map(|topic| {
        tables.readers(topic.key()).into_iter().map(move |group| tables.statement(&group, &topic, now_ms))
    });
    let broker_name = &replica.identity().broker_name;
    let with_cause = |statement: Statement| {
        let records = statement.book.records(broker_name);
        let last = records.into_iter().filter(|it| !it.is_noted).max_by_key(|it| it.at_ms)?;
        (last.at_ms + FRESH_MS >= now_ms).then_some((statement, last.cause))
    };
    let mut losses = closed.into_iter().chain(open).filter_map(with_cause);
    for (Statement { key, account, .. }, cause) in losses.by_ref().take(LINES_MAX) {
        tracing::warn!(%broker_name, consumer_group = %key.group, topic = %key.topic.name, cause = cause.name(),
            unnoted_messages = account.unnoted, "messages were deleted unread: `ledgermq admin offset show` lists them");
    }
    if losses.next().is_some() {
        tracing::warn!(%broker_name, "more consumer groups have missed messages: see `ledgermq admin offset show`");
    }
}
