//! Carries RocketMQ's settings over to the cluster, as a part of `ledgermq migrate`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use ledgermq_admin::consumer_groups;
use ledgermq_admin::settings::{self, Change};
use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_migrate::{Carried, Report};
use ledgermq_protocol::link::Stage;
use ledgermq_protocol::settings_text::Settings;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;

use crate::admin::session::Session;
use crate::terminal::{note, table};

const RETENTION_MS: &str = "retention_ms";

/// The changes that give the cluster RocketMQ's settings.
#[derive(Debug, Default)]
pub(super) struct Carry {
    changes: Vec<SettingChange>,
    /// The copied consumer groups whose settings the other Raft groups get too, by name.
    consumer_groups: BTreeMap<String, consumer_groups::Change>,
    /// The settings that stay as they are, each with the reason.
    remarks: BTreeSet<String>,
}

#[derive(Debug, PartialEq, Eq)]
struct SettingChange {
    /// The Raft group, or `None` for the whole cluster.
    group: Option<String>,
    key: String,
    now: String,
    wanted: String,
}

impl Carry {
    /// Plans on the cluster's present settings, because the report is as old as the copy.
    pub(super) async fn plan(session: &Session, report: &Report) -> Result<Carry> {
        let (present, states) = (settings::list(&session.cluster, None).await?, super::states(session).await?);
        let mut linked = BTreeSet::from_iter(report.brokers.iter().map(|broker| broker.broker_name.as_str()));
        linked.extend(states.iter().filter(|(_, it)| it.stage != Stage::Aborted).map(|(name, _)| name.as_str()));
        let mut carry = Carry::of(&report.settings, &linked, &present);
        if present.keys().any(|group| !linked.contains(group.as_str())) {
            match consumer_groups::list(&session.cluster, None, &[]).await {
                Ok(listed) => carry.consumer_groups = unusual_consumer_groups(&listed, &linked),
                Err(error) => {
                    _ = carry.remarks.insert(format!("only the moving groups get the consumer groups: {error}"))
                }
            }
        }
        Ok(carry)
    }

    /// `linked` has all broker names that come from RocketMQ, now or in another move. A setting
    /// changes in the whole cluster if they all want it, because a new topic spans all Raft groups.
    fn of(carried: &[Carried], linked: &BTreeSet<&str>, present: &BTreeMap<String, Settings>) -> Carry {
        let mut carry = Carry::default();
        for Carried { broker_names, key, wanted, .. } in carried {
            let key: &str = key;
            if !LIVE_KEYS.contains(&key) {
                carry.remarks.insert(format!("{key} = {wanted} is no live setting: put it into each node's config"));
                continue;
            }
            if (key, wanted.as_str()) == ("retention_forced", "true") {
                carry.remarks.insert(format!("{key} stays false, because true would delete messages early"));
                continue;
            }
            let now_in = |group: &String| present.get(group).and_then(|it| it.get(key)).cloned().unwrap_or_default();
            // A cluster's order would end a difference that an operator has chosen.
            let is_uniform = BTreeSet::from_iter(present.keys().map(now_in)).len() == 1;
            // The other Raft groups lack the copied consumer groups, and would then refuse them.
            let bars_consumers = (key, wanted.as_str()) == ("auto_create_groups", "false");
            let is_for_all =
                is_uniform && !bars_consumers && linked.iter().all(|name| broker_names.iter().any(|it| it == name));
            for group in broker_names.iter().take(if is_for_all { 1 } else { usize::MAX }) {
                let now = now_in(group);
                if now != *wanted && !(key == RETENTION_MS && keeps_as_long(&now, wanted)) {
                    let group = (!is_for_all).then(|| group.clone());
                    carry.changes.push(SettingChange { group, key: key.to_owned(), now, wanted: wanted.clone() });
                }
            }
        }
        // A longer delay level is valid only after `delay_max_ms` has risen.
        carry.changes.sort_by_key(|change| change.key == "delay_levels");
        carry
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.consumer_groups.is_empty()
    }

    pub(super) fn show(&self) {
        let row = |change: &SettingChange| {
            vec![change.place().to_owned(), change.key.clone(), change.now.clone(), change.wanted.clone()]
        };
        if !self.changes.is_empty() {
            note("\nThese settings change in LedgerMQ, unless you add --keep-settings:");
            let rows = Vec::from_iter(self.changes.iter().map(row));
            table(&["WHERE", "SETTING", "NOW", "AS IN ROCKETMQ"], &rows).lines().for_each(note);
        }
        if !self.consumer_groups.is_empty() {
            let count = self.consumer_groups.len();
            note(format_args!(
                "\nConsumer groups whose settings all Raft groups get, unless you add --keep-settings: {count}"
            ));
        }
        self.remarks.iter().for_each(|remark| note(format_args!("note: {remark}")));
    }

    /// Makes the changes. Only a retention that stays too short ends the move, because it would
    /// delete messages that RocketMQ keeps.
    pub(super) async fn execute(&self, session: &Session) -> Result<()> {
        for change in &self.changes {
            let failure = || format!("cannot set {}={} in {}", change.key, change.wanted, change.place());
            match change.execute(session).await.with_context(failure) {
                Ok(()) => {}
                Err(error) if change.key == RETENTION_MS => {
                    return Err(error.context("RocketMQ is as it was: repeat the command, or add --keep-settings"));
                }
                Err(error) => note(format_args!("warning: {error:#}")),
            }
        }
        for (group, change) in &self.consumer_groups {
            if let Err(error) = consumer_groups::save(&session.cluster, group, change).await {
                note(format_args!("warning: only the moving Raft groups have the settings of {group:?}: {error}"));
            }
        }
        Ok(())
    }
}

/// Returns the consumer groups that differ from the defaults, that only `linked` Raft groups have,
/// and on which those agree. A new topic spans all Raft groups, and its consumers must get the same
/// order and retries from each. `listed` has each variant of a consumer group with its holders.
fn unusual_consumer_groups(
    listed: &[(Vec<String>, SubscriptionGroupConfig)],
    linked: &BTreeSet<&str>,
) -> BTreeMap<String, consumer_groups::Change> {
    let mut unusual = BTreeMap::new();
    for variants in listed.chunk_by(|(_, a), (_, b)| a.group_name == b.group_name) {
        let [(holders, config)] = variants else { continue };
        let change = consumer_groups::Change::towards(config);
        if change != consumer_groups::Change::default() && holders.iter().all(|it| linked.contains(it.as_str())) {
            unusual.insert(config.group_name.clone(), change);
        }
    }
    unusual
}

impl SettingChange {
    fn place(&self) -> &str {
        self.group.as_deref().unwrap_or("all Raft groups")
    }

    async fn execute(&self, session: &Session) -> Result<()> {
        let values = Settings::from_iter([(self.key.clone(), self.wanted.clone())]);
        let mut places = vec![self.group.clone()];
        if self.key == RETENTION_MS {
            let (present, silent) = settings::list_with_silent(&session.cluster, self.group.as_deref()).await?;
            ensure!(silent.is_empty(), "the retention of {} is unknown, because no leader answers", silent.join(", "));
            places = self.places_that_keep_less(&present);
        }
        for group in places {
            Change::plan(&session.cluster, group.as_deref(), values.clone()).await?.execute(&session.cluster).await?;
        }
        Ok(())
    }

    /// Returns where the retention must still rise. An operator may have raised it further since
    /// the plan, as the check advises.
    fn places_that_keep_less(&self, present: &BTreeMap<String, Settings>) -> Vec<Option<String>> {
        let keeps_less =
            |settings: &Settings| settings.get(RETENTION_MS).is_some_and(|now| !keeps_as_long(now, &self.wanted));
        if present.values().all(keeps_less) {
            return vec![self.group.clone()];
        }
        present.iter().filter(|(_, settings)| keeps_less(settings)).map(|(group, _)| Some(group.clone())).collect()
    }
}

/// Whether the retention `now` keeps messages at least as long as `wanted`. 0 keeps them for ever.
fn keeps_as_long(now: &str, wanted: &str) -> bool {
    match (now.parse::<u64>(), wanted.parse::<u64>()) {
        (Ok(now), Ok(wanted)) => now == 0 || wanted > 0 && now >= wanted,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans the change of one setting that the broker name `a` wants. The Raft groups `a` and `b`
    /// have the values `now`. Returns the places that change.
    fn places(key: &'static str, wanted: &str, now: [&str; 2], linked: &[&str]) -> Vec<String> {
        let (broker_names, wanted) = (vec!["a".to_owned()], wanted.to_owned());
        let carried = Carried { broker_names, source_key: "", key, now: String::new(), wanted };
        let of_group =
            |(name, now): (&str, &str)| (name.to_owned(), Settings::from_iter([(key.to_owned(), now.to_owned())]));
        let present = ["a", "b"].into_iter().zip(now).map(of_group).collect();
        let carry = Carry::of(&[carried], &linked.iter().copied().collect(), &present);
        carry.changes.iter().map(|change| change.place().to_owned()).collect()
    }

    /// A carried setting must neither shorten a retention, nor undo what an operator or an earlier
    /// move has chosen for another Raft group.
    #[test]
    fn a_carried_setting_deletes_nothing_and_spares_other_choices() {
        assert_eq!(places(RETENTION_MS, "9", ["5", "5"], &["a"]), ["all Raft groups"]);
        assert_eq!(places(RETENTION_MS, "9", ["5", "50"], &["a"]), ["a"]);
        assert_eq!(places("delay_levels", "1s", ["2s", "2s"], &["a", "b"]), ["a"]);
        assert_eq!(places("auto_create_groups", "false", ["true", "true"], &["a"]), ["a"]);
        for (key, wanted, now) in [
            (RETENTION_MS, "9", "10"),
            (RETENTION_MS, "9", "0"),
            ("retention_forced", "true", "false"),
            ("transaction_check_max", "3", "15"),
        ] {
            assert_eq!(places(key, wanted, [now, now], &["a"]), [""; 0], "{key} of {now}");
        }
    }

    #[test]
    fn only_an_undisputed_consumer_group_with_own_settings_goes_to_all_raft_groups() {
        let variant = |holder: &str, name: &str, retry_max_times| {
            (vec![holder.to_owned()], SubscriptionGroupConfig { retry_max_times, ..SubscriptionGroupConfig::new(name) })
        };
        let usual_tries = SubscriptionGroupConfig::default().retry_max_times;
        let listed = [
            variant("a", "copied", 3),
            variant("a", "disputed", 3),
            variant("b", "disputed", usual_tries),
            variant("b", "foreign", 3),
            variant("a", "usual", usual_tries),
        ];
        let change = consumer_groups::Change { tries: Some(3), ..Default::default() };
        assert_eq!(unusual_consumer_groups(&listed, &["a"].into()), [("copied".to_owned(), change)].into());
    }

    #[test]
    fn a_retention_that_has_risen_while_the_question_waited_stays() {
        let change = SettingChange { group: None, key: RETENTION_MS.into(), now: "5".into(), wanted: "9".into() };
        let places = |now: [&str; 2]| {
            let of_group = |(name, now): (&str, &str)| (name.into(), [(RETENTION_MS.into(), now.into())].into());
            change.places_that_keep_less(&["a", "b"].into_iter().zip(now).map(of_group).collect())
        };
        assert_eq!(places(["5", "5"]), [None]);
        assert_eq!(places(["5", "50"]), [Some("a".to_owned())]);
        assert_eq!(places(["0", "50"]), []);
    }
}
