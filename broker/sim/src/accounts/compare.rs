//! Compares a state machine's accounts with the reference model.

use ledgermq_protocol::account::{Account as Counts, Cause, Missed};
use ledgermq_state::books::RECORDS_MAX;
use ledgermq_state::tables::{Statement, Tables};

use super::{Account, Fate, OracleAccounts};

impl OracleAccounts {
    /// Checks the accounts of a state machine that has applied exactly the entries of the model.
    pub(crate) fn check(&self, tables: &Tables) -> Result<(), String> {
        let mut shown = Vec::new();
        // At the time 0, no first delivery has ended.
        for statement in tables.groups_with_accounts().iter().flat_map(|group| tables.statements(group, 0)) {
            let topic = &statement.key.topic;
            let key = (statement.key.group.to_string(), topic.name.to_string(), topic.incarnation);
            let accounts = if statement.account.is_closed { &self.closed } else { &self.open };
            let account = accounts.get(&key).ok_or_else(|| format!("the log has no account {key:?}"))?;
            account.check(&statement).map_err(|reason| format!("account {key:?}: {reason}"))?;
            shown.push(key);
        }
        if shown.len() == self.open.len() + self.closed.len() {
            return Ok(());
        }
        let missing = self.open.keys().chain(self.closed.keys()).find(|key| !shown.contains(key));
        Err(format!("the account {missing:?} is missing"))
    }
}

impl Account {
    fn check(&self, statement: &Statement) -> Result<(), String> {
        let shown = &statement.account;
        let mut counts = self.counts();
        (counts.topic, counts.is_closed) = (shown.topic.clone(), shown.is_closed);
        if *shown != counts {
            return Err(format!("it is {shown:?}, but the log says {counts:?}"));
        }
        let mut records = statement.book.records("");
        records.sort_by_key(|record| (record.queue, record.first));
        if let Some(pair) = records.windows(2).find(|it| it[0].queue == it[1].queue && it[0].end > it[1].first) {
            return Err(format!("two records overlap: {pair:?}"));
        }
        records.iter().try_for_each(|record| self.check_record(record))?;
        // The sum of further deleted topics has no name, and no records.
        let lists_all = records.len() < RECORDS_MAX && !shown.topic.is_empty();
        counts.records = records;
        if lists_all && counts.unlisted() > 0 {
            return Err(format!("the records lack {} messages: {counts:?}", counts.unlisted()));
        }
        Ok(())
    }

    fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for message in self.queues.iter().flat_map(|queue| &queue.messages) {
            counts.stored += 1;
            match message.fate {
                Fate::Waiting => counts.waiting += 1,
                Fate::InFlight => counts.in_flight += 1,
                Fate::InRetry => counts.in_retry += 1,
                Fate::Passed | Fate::OutOfReach => counts.passed += 1,
                Fate::Skipped => counts.skipped += 1,
                Fate::Uncounted => counts.uncounted += 1,
                Fate::Deleted { cause, is_noted } => {
                    *counts.deleted.entry(cause).or_default() += 1;
                    counts.unnoted += u64::from(!is_noted);
                }
            }
        }
        counts
    }

    /// Checks that each message of a record has the record's fate, and was stored within its times.
    fn check_record(&self, record: &Missed) -> Result<(), String> {
        let fate = match record.cause {
            Cause::Reset => Fate::Skipped,
            cause => Fate::Deleted { cause, is_noted: record.is_noted },
        };
        let queue = self.queues.get(record.queue as usize);
        let messages = queue.and_then(|queue| queue.messages.get(record.first as usize..record.end as usize));
        let messages = messages.filter(|messages| !messages.is_empty());
        let stored_ms = record.stored_from_ms..=record.stored_to_ms;
        for message in messages.ok_or_else(|| format!("{record:?} names no stored messages"))? {
            if message.fate != fate || !stored_ms.contains(&message.store_ms) {
                return Err(format!("{record:?} includes {message:?}"));
            }
        }
        Ok(())
    }
}
