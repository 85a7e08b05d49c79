//! The tables of docs/configuration.md.
//!
//! The keys come from the deserializers, and the defaults from a serialized config. Only the field
//! comments come from the source text. A key whose comment is not found there fails the test.

use std::collections::BTreeSet;

use ledgermq_bootstrap::config::{
    BrokerConfig, GroupConfig, GrpcConfig, Limits, ListenerConfig, MemberConfig, PeerTlsConfig, SeedKeys, StoreConfig,
};
use ledgermq_namesrv::{NamesrvAclConfig, NamesrvConfig};
use ledgermq_security::tls::TlsConfig;
use ledgermq_security::{AclConfig, AuditConfig};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{in_repository, read_all, row};

/// The files and folders that define the configs.
const SOURCES: [&str; 5] = [
    "broker/bootstrap/src/config.rs",
    "broker/bootstrap/src/config",
    "namesrv/src/config.rs",
    "security/src/config.rs",
    "security/src/tls/config.rs",
];

/// The structs in [`SOURCES`] that describe a node's identity file, which is no config.
const STORED: [&str; 4] = ["NodeIdentity", "GroupIdentity", "History", "DeletedReplica"];

/// One table of a config file.
struct Table {
    heading: &'static str,
    /// The name of the struct that holds the table.
    type_name: &'static str,
    keys: Vec<String>,
    /// The smallest TOML table that the config's deserializer accepts: only the required keys.
    required: Value,
    /// The table of required config keys after the deserializer has filled in the defaults of the
    /// others.
    filled: Value,
}

impl Table {
    fn of<T: Serialize + DeserializeOwned>(heading: &'static str, required: Value) -> Table {
        // Get the table's keys from the error for an unknown one, which reads "unknown field `?`,
        // expected one of `first`, `second`, …".
        let refusal = serde_json::from_value::<T>(json!({ "?": 0 })).err().expect("unknown keys are refused");
        let keys: Vec<String> = refusal.to_string().split('`').skip(3).step_by(2).map(str::to_owned).collect();
        assert!(!keys.is_empty(), "{heading}: no keys in \"{refusal}\"");
        let filled = serde_json::to_value(serde_json::from_value::<T>(required.clone()).unwrap()).unwrap();
        let type_name = std::any::type_name::<T>().rsplit("::").next().unwrap();
        Table { heading, type_name, keys, required, filled }
    }

    /// Adds a default that the serializer leaves out.
    fn with_default(mut self, key: &str, value: impl Into<Value>) -> Table {
        self.filled[key] = value.into();
        self
    }

    fn default_of(&self, key: &str) -> String {
        match &self.filled[key] {
            _ if ["cluster_id", "node_id", "groups"].contains(&key) && self.type_name == "BrokerConfig" => {
                "required without `seeds`".to_owned()
            }
            _ if self.required.get(key).is_some() => "required".to_owned(),
            // The field's comment says how the default follows from other keys.
            Value::Null if self.type_name == "SeedKeys" => "see the meaning".to_owned(),
            Value::Null | Value::Object(_) => "not set".to_owned(),
            value => format!("`{value}`"),
        }
    }
}

fn all() -> Vec<Table> {
    let (id, address) = ("00000000-0000-0000-0000-000000000000", "127.0.0.1:1");
    let node = json!({ "cluster_id": id, "node_id": 1, "data_dir": "", "groups": [] });
    let group = json!({ "name": "", "id": id, "raft_id": 1, "listen": address, "members": [] });
    let member = json!({ "raft_id": 1, "replica": id, "raft": "", "broker": "" });
    let vip_channel = serde_json::from_value::<BrokerConfig>(node.clone()).unwrap().vip_channel;
    vec![
        Table::of::<SeedKeys>("Broker: keys of a config with seeds", json!({ "seeds": [] })),
        Table::of::<BrokerConfig>("Broker: top-level keys", node)
            .with_default("vip_channel", vip_channel)
            .with_default("delay_levels", ledgermq_protocol::delay_levels::DEFAULT_DELAY_LEVELS)
            .with_default("auto_create_groups", true)
            .with_default("one_namespace_per_topic", false),
        Table::of::<Limits>("Broker: `[limits]`", json!({}))
            .with_default("answer_bytes_max", Limits::default().answer_bytes_max)
            .with_default("metric_series_max", Limits::default().metric_series_max),
        Table::of::<GrpcConfig>("Broker: `[grpc]`", json!({})).with_default("enabled", GrpcConfig::default().enabled),
        Table::of::<StoreConfig>("Broker: `[store]`", json!({ "url": "" })),
        Table::of::<AclConfig>("Broker: `[acl]`", json!({}))
            .with_default("initial_mode", AclConfig::default().initial_mode.name()),
        Table::of::<TlsConfig>("Broker: `[tls]`", json!({})),
        Table::of::<AuditConfig>("Broker: `[audit]`", json!({})),
        Table::of::<PeerTlsConfig>("Broker: `[peer_tls]`", json!({ "cert": "", "key": "", "ca": "" }))
            .with_default("allow_plain", false),
        Table::of::<GroupConfig>("Broker: `[[groups]]`", group),
        Table::of::<MemberConfig>("Broker: `[[groups.members]]`", member),
        Table::of::<ListenerConfig>("Broker: `[groups.listeners.NAME]`", json!({ "listen": address, "advertise": "" })),
        Table::of::<NamesrvConfig>("Name server", json!({})),
        Table::of::<NamesrvAclConfig>("Name server: `[acl]`", json!({})),
    ]
}

/// Returns the names of all config keys.
pub(super) fn names() -> BTreeSet<String> {
    all().into_iter().flat_map(|table| table.keys).collect()
}

/// Returns the generated tables of docs/configuration.md.
pub(super) fn tables() -> String {
    let source = SOURCES.map(|path| read_all(&in_repository(path))).concat();
    let tables = all();
    for name in deserialized_structs(&source).filter(|name| !STORED.contains(name)) {
        assert!(tables.iter().any(|table| table.type_name == name), "add the config table {name} to {}", file!());
    }
    let mut text = String::new();
    for table in tables {
        text += &format!("\n## {}\n\n| Key | Default | Meaning |\n|---|---|---|\n", table.heading);
        for key in &table.keys {
            let comment = field_comment(&source, table.type_name, key);
            let comment = comment.unwrap_or_else(|| panic!("found no comment for {}::{key}", table.type_name));
            text += &row(&[&format!("`{key}`"), &table.default_of(key), &without_links(&comment, &source)]);
        }
    }
    text + "\n"
}

/// The names of the structs that derive `Deserialize`.
fn deserialized_structs(source: &str) -> impl Iterator<Item = &str> {
    let items = source.split("#[derive(").skip(1).filter_map(|item| item.split_once('{')).map(|(head, _)| head);
    items.filter(|head| head.contains("Deserialize")).filter_map(|head| Some(head.split_once(" struct ")?.1.trim()))
}

/// The doc comment of a struct's field, as one line.
fn field_comment(source: &str, type_name: &str, field: &str) -> Option<String> {
    let body = source.split_once(&format!("pub struct {type_name} {{"))?.1.split_once("\n}")?.0;
    let above = body.split_once(&format!("pub {field}:"))?.0;
    let lines = above.lines().rev().map(str::trim).take_while(|line| !line.starts_with("pub "));
    let mut comment: Vec<&str> = lines.filter_map(|line| line.strip_prefix("/// ")).collect();
    comment.reverse();
    (!comment.is_empty()).then(|| comment.join(" "))
}

/// Replaces each rustdoc link by the value of the constant that it names, or else by its text.
fn without_links(comment: &str, source: &str) -> String {
    let Some((before, rest)) = comment.split_once("[`") else { return comment.to_owned() };
    let Some((name, after)) = rest.split_once("`]") else { return comment.to_owned() };
    let value = || source.split_once(&format!("const {name}:"))?.1.split_once("= ")?.1.split(';').next();
    let shown = value().map_or_else(|| format!("`{}`", name.trim_start_matches("Self::")), str::to_owned);
    format!("{before}{shown}{}", without_links(after, source))
}
