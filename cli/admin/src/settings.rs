//! The settings of Raft groups, by their keys in `broker.toml`.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_bootstrap::config::{LIVE_KEYS, is_config_key};
use ledgermq_protocol::loss::WithLosses;
use ledgermq_protocol::retention::{Forecast, ForecastQuery};
use ledgermq_protocol::settings_text::Settings;

pub use crate::catalogue::OWN;
use crate::catalogue::{self, Order, Outcome, Survey};
use crate::cluster::Cluster;
use crate::concurrent;
use crate::error::{Error, Result};

/// Prefix of the keys that control how long messages are kept.
const RETENTION: &str = "retention_";

/// Maximum wait for a forecast. A group that is down must not hold up the cure of a full disk.
const FORECAST_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the effective settings of the Raft group `only`, or of all Raft groups that are up.
pub async fn list(cluster: &Cluster, only: Option<&str>) -> Result<BTreeMap<String, Settings>> {
    Ok(list_with_silent(cluster, only).await?.0)
}

/// Like [`list`], and also returns the Raft groups that it leaves out.
pub async fn list_with_silent(
    cluster: &Cluster,
    only: Option<&str>,
) -> Result<(BTreeMap<String, Settings>, Vec<String>)> {
    let (survey, mut settings) = (catalogue::survey(cluster, &[]).await?, BTreeMap::new());
    let is_asked = |group: &String| only.is_some() || survey.up.contains(group);
    let (asked, silent): (Vec<_>, _) = chosen_groups(&survey, only)?.into_iter().partition(is_asked);
    for group in asked {
        settings.insert(group.clone(), of_group(cluster, &group).await?);
    }
    Ok((settings, silent))
}

/// A change of settings while the cluster runs.
#[derive(Debug)]
pub struct Change {
    /// The Raft groups that will change.
    pub groups: Vec<String>,
    is_for_all: bool,
    survey: Survey,
    values: Settings,
}

impl Change {
    /// Plans a change of the Raft group `only`, or of all Raft groups. Numbers have no unit. An
    /// empty value restores the value from `broker.toml`.
    pub async fn plan(cluster: &Cluster, only: Option<&str>, values: Settings) -> Result<Change> {
        let survey = catalogue::survey(cluster, &[]).await?;
        let groups = chosen_groups(&survey, only)?;
        // A broker of a later release can know keys that this program does not.
        if values.keys().any(|key| !LIVE_KEYS.contains(&key.as_str())) {
            let known: Vec<String> =
                of_group(cluster, survey.up.first().unwrap_or(&groups[0])).await?.into_keys().collect();
            if let Some(key) = values.keys().find(|key| !is_config_key(key, known.iter().map(String::as_str))) {
                return Err(Error::UnknownSetting { key: key.clone(), known });
            }
        }
        Ok(Change { groups, is_for_all: only.is_none(), survey, values })
    }

    /// Whether the change can delete messages, and therefore needs a confirmation.
    pub fn changes_retention(&self) -> bool {
        changes_retention(&self.values)
    }

    /// Returns what the change would delete in each Raft group, or `None` for one that cannot tell.
    pub async fn forecasts(&self, cluster: &Cluster) -> BTreeMap<String, Option<WithLosses<Forecast>>> {
        let query = &ForecastQuery { values: self.values.clone().into_iter().collect() };
        let ask = |group: String| async move {
            if self.survey.down.contains(&group) {
                return (group, None);
            }
            let asking =
                tokio::time::timeout(FORECAST_TIMEOUT, cluster.admin.retention_forecast_with_losses(&group, query));
            let forecast = asking.await.ok().and_then(Result::ok);
            (group, forecast)
        };
        concurrent::all(self.groups.iter().cloned().map(ask)).await.into_iter().collect()
    }

    /// Makes the change. Returns what the groups that are up report for the keys, and the groups
    /// that are down.
    pub async fn execute(self, cluster: &Cluster) -> Result<(BTreeMap<String, Settings>, Vec<String>)> {
        let values = self.values.clone().into_iter().collect();
        let order = match self.is_for_all {
            true => Order::Settings { values, keeps_pause: false },
            false => Order::SettingsIn { group: self.groups[0].clone(), values },
        };
        let Outcome { done, down, missed, .. } = catalogue::order(cluster, &order).await?;
        if let Some(group) = missed.into_iter().find(|_| !self.is_for_all) {
            return Err(Error::Missed(group));
        }
        let mut changed = BTreeMap::new();
        for group in done {
            let mut settings = of_group(cluster, &group).await?;
            settings.retain(|key, _| self.values.contains_key(key));
            changed.insert(group, settings);
        }
        Ok((changed, down))
    }
}

pub(crate) fn changes_retention(values: &Settings) -> bool {
    values.keys().any(|key| key.starts_with(RETENTION))
}

pub(crate) async fn of_group(cluster: &Cluster, group: &str) -> Result<Settings> {
    let reported = cluster.admin.settings(group).await?;
    Ok(reported.into_iter().filter_map(|(key, value)| Some((key.strip_prefix(OWN)?.to_owned(), value))).collect())
}

/// Returns at least one group.
fn chosen_groups(survey: &Survey, only: Option<&str>) -> Result<Vec<String>> {
    let groups = Vec::from_iter(survey.groups().cloned());
    match only {
        None => Ok(groups),
        Some(only) if groups.iter().any(|group| group == only) => Ok(vec![only.to_owned()]),
        Some(only) => Err(Error::UnknownGroup(only.to_owned())),
    }
}
