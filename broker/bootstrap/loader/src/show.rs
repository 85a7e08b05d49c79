//! Lists each effective value of a config with its origin, for `--check-config`.

use anyhow::{Context, Result};
use ledgermq_bootstrap::config::{GrpcConfig, Limits};
use ledgermq_namesrv::NamesrvAclConfig;
use ledgermq_security::{AclConfig, AuditConfig};
use serde::Serialize;
use serde_json::json;
use toml::Value;

use crate::origin::{Origin, lies_in};
use crate::shape::{Shape, join};
use crate::sources::Sources;
use crate::units;

/// The text that replaces a secret.
const HIDDEN: &str = "<secret>";

/// One effective value.
pub(crate) struct Row<'a> {
    pub(crate) key: String,
    pub(crate) shape: &'a Shape,
    /// `None` if the key is not set. A secret is already hidden.
    pub(crate) value: Option<Value>,
    pub(crate) origin: Origin,
}

/// All values that a server would run with. Secrets are hidden.
pub struct Effective<'a> {
    rows: Vec<Row<'a>>,
    warnings: &'a [String],
}

impl Effective<'_> {
    /// Returns the values and the warnings as JSON.
    pub fn to_json(&self) -> serde_json::Value {
        let settings: serde_json::Map<_, _> = self.rows.iter().map(|row| (row.key.clone(), row.to_json())).collect();
        json!({ "settings": settings, "warnings": self.warnings })
    }

    /// Returns the key, the origin and the text of each value.
    pub fn lines(&self) -> impl Iterator<Item = [String; 3]> {
        self.rows.iter().map(|row| [row.key.clone(), row.origin.to_string(), row.text()])
    }
}

impl Sources {
    /// Lists the values of `config`. `born` names the keys and tables that birth has decided.
    pub fn effective(&self, config: &impl Serialize, born: &[&str]) -> Result<Effective<'_>> {
        Ok(Effective { rows: self.rows(config, born)?, warnings: &self.warnings })
    }

    pub(crate) fn rows(&self, effective: &impl Serialize, born: &[&str]) -> Result<Vec<Row<'_>>> {
        let effective = Value::try_from(effective).context("cannot encode the config")?;
        let mut rows = Vec::new();
        collect_rows("", &self.shape, Some(&effective), Some(&self.values), &mut rows);
        for row in &mut rows {
            let is_born = born.iter().any(|outer| lies_in(&row.key, outer));
            // A seeded config sets the addresses of all groups at its top level.
            let of_all_groups = row.key.split_once("].").filter(|_| self.has("seeds")).map(|(_, key)| key);
            let given = self.origins.get(of_all_groups.unwrap_or(&row.key));
            row.origin = match given {
                _ if row.value.is_none() => Origin::Default,
                _ if is_born => Origin::Birth,
                given => given.cloned().unwrap_or(Origin::Default),
            };
        }
        Ok(rows)
    }
}

/// Adds the rows for `key`. A value that `effective` lacks is taken from `given`.
fn collect_rows<'a>(
    key: &str,
    shape: &'a Shape,
    effective: Option<&Value>,
    given: Option<&Value>,
    rows: &mut Vec<Row<'a>>,
) {
    let value = effective.or(given);
    let below = |name: &str| (effective.and_then(|it| it.get(name)), given.and_then(|it| it.get(name)));
    let mut add = |key, shape, value| rows.push(Row { key, shape, value, origin: Origin::Default });
    match (shape, value) {
        (Shape::Table(fields), _) => {
            for field in fields {
                let (key, (effective, given)) = (join(key, field.name), below(field.name));
                if field.is_optional && effective.or(given).is_none() {
                    rows.push(Row { key, shape: &field.shape, value: None, origin: Origin::Default });
                } else {
                    collect_rows(&key, &field.shape, effective, given, rows);
                }
            }
        }
        (Shape::Map(entry), Some(Value::Table(table))) if !table.is_empty() => {
            for name in table.keys() {
                collect_rows(&join(key, name), entry, below(name).0, below(name).1, rows);
            }
        }
        (Shape::List(item), Some(Value::Array(items))) if item.is_table() && !items.is_empty() => {
            for (n, value) in items.iter().enumerate() {
                collect_rows(&format!("{key}[{n}]"), item, Some(value), given.and_then(|it| it.get(n)), rows);
            }
        }
        (Shape::Secret, Some(_)) => add(key.to_owned(), shape, Some(HIDDEN.into())),
        _ => add(key.to_owned(), shape, value.cloned().or_else(|| unwritten_default(key))),
    }
}

/// Returns a default that the config types do not serialize, because older releases refuse its key.
fn unwritten_default(key: &str) -> Option<Value> {
    Some(match key {
        "acl.initial_mode" => AclConfig::default().initial_mode.name().into(),
        "acl.secured" => NamesrvAclConfig::default().secured.into(),
        "audit.enabled" => AuditConfig::default().enabled.into(),
        "audit.retention_bytes" => Value::try_from(AuditConfig::default().retention_bytes).ok()?,
        "grpc.enabled" => GrpcConfig::default().enabled.into(),
        "limits.answer_bytes_max" => Value::try_from(Limits::default().answer_bytes_max).ok()?,
        "limits.metric_series_max" => Value::try_from(Limits::default().metric_series_max).ok()?,
        "peer_tls.allow_plain" => false.into(),
        "proxy_protocol_from" => Value::Array(Vec::new()),
        "vip_channel" | "auto_create_groups" => true.into(),
        "delay_levels" => ledgermq_protocol::delay_levels::DEFAULT_DELAY_LEVELS.into(),
        "one_namespace_per_topic" => false.into(),
        _ => return None,
    })
}

impl Row<'_> {
    fn text(&self) -> String {
        let Some(value) = &self.value else { return "not set".to_owned() };
        let number = value.as_integer().and_then(|number| u64::try_from(number).ok());
        let with_unit = match self.shape {
            Shape::Secret => return HIDDEN.to_owned(),
            Shape::Millis => number.and_then(units::millis_with_unit),
            Shape::Bytes => number.and_then(units::bytes_with_unit),
            _ => None,
        };
        with_unit.map_or_else(|| value.to_string(), |with_unit| format!("{value} ({with_unit})"))
    }

    fn to_json(&self) -> serde_json::Value {
        let value = &self.value;
        match &self.origin {
            Origin::Default => json!({ "value": value, "source": "default" }),
            Origin::Birth => json!({ "value": value, "source": "birth" }),
            Origin::NodeConfig => json!({ "value": value, "source": "node_config" }),
            Origin::File { path, line } => {
                json!({ "value": value, "source": "file", "file": path.to_string_lossy(), "line": line })
            }
            Origin::Variable(name) => json!({ "value": value, "source": "variable", "variable": name }),
            Origin::Flag(name) => json!({ "value": value, "source": "flag", "flag": name }),
        }
    }
}
