//! Tests of the loader with the real config types.

use std::collections::BTreeMap;
use std::ffi::OsString;

use tempfile::NamedTempFile;
use toml::Value;

use super::*;
use crate::shape::ANY_NAME;
use crate::sources::place;
use crate::variables::Server;

const SEEDED: &str = "name = \"mq-1\"\nseeds = [\"127.0.0.1\"]\ndata_dir = \"/data\"\n";
const SECRET: &str = "a-secret-of-more-than-24-bytes";

fn load_as(server: Server, contents: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> Result<Sources> {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, contents).unwrap();
    let environment = variables.iter().map(|(name, text)| (OsString::from(name), OsString::from(text)));
    Sources::of(server, Some(file.path()), environment)
}

fn load(contents: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> Sources {
    load_as(Server::Broker, contents, variables).unwrap_or_else(|error| panic!("{error:#}"))
}

fn refusal(contents: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> String {
    let settings = load_as(Server::Broker, contents, variables).and_then(|sources| sources.node_settings());
    format!("{:#}", settings.unwrap_err())
}

fn value(sources: &Sources, key: &str) -> Value {
    place(&mut sources.values.clone(), key).clone()
}

/// Returns a text for a variable of this kind, and the value that it must give.
fn sample(shape: &Shape) -> (String, Value) {
    let (text, value): (&str, Value) = match shape {
        Shape::Switch => ("true", true.into()),
        Shape::Number => ("7", 7.into()),
        Shape::Millis => ("2s", 2_000.into()),
        Shape::Bytes => ("2KiB", 2_048.into()),
        Shape::Address => ("[::1]:7", "[::1]:7".into()),
        Shape::Choice(words) => (words[0], words[0].into()),
        Shape::Path | Shape::Secret | Shape::Text => ("7", "7".into()),
        Shape::List(item) => {
            let (text, value) = sample(item);
            return (format!("{text},{text}"), vec![value.clone(), value].into());
        }
        Shape::Table(_) | Shape::Map(_) | Shape::Any => panic!("no variable can give {shape:?}"),
    };
    (text.to_owned(), value)
}

/// Two keys with one variable would fail here too, because the variable sets only one of them.
#[test]
fn every_key_can_be_set_by_its_variable() {
    for (server, some) in [
        (Server::Broker, ["seeds", "tls.cert", "groups[0].members[0].raft", "listeners.NAME.advertise"]),
        (Server::Namesrv, ["listen", "tls.cert", "acl.secured", "listeners.NAME"]),
    ] {
        let shape = server.shape();
        let keys = shape.keys();
        assert!(some.iter().all(|key| keys.iter().any(|(known, _)| known == key)), "{keys:?}");
        for (key, shape) in keys {
            let (key, (text, wanted)) = (key.replace(ANY_NAME, "far_away"), sample(shape));
            let name = server.variable(&key);
            let sources = load_as(server, "", &[(&name, &text)]).unwrap();
            assert_eq!(value(&sources, &key), wanted, "{name}");
            assert_eq!(sources.origins[&key], Origin::Variable(name));
            assert_eq!(sources.warnings, [""; 0]);
        }
    }
}

/// A key that the types do not serialize while it has its default must be shown all the same.
#[test]
fn every_key_with_a_default_is_shown_with_it() {
    fn check(sources: &Sources, effective: &impl serde::Serialize) {
        fn required(key: &str, shape: &Shape, keys: &mut Vec<String>) {
            let Shape::Table(fields) = shape else { return keys.push(key.to_owned()) };
            let has_value = |field: &&shape::Field| !field.is_optional || field.name == "peer_tls";
            fields.iter().filter(has_value).for_each(|it| required(&shape::join(key, it.name), &it.shape, keys));
        }
        let mut keys = Vec::new();
        required("", &sources.shape, &mut keys);
        let rows = sources.rows(effective, &[]).unwrap();
        let unset = rows.iter().filter(|row| row.value.is_none() && !row.shape.is_table() && keys.contains(&row.key));
        let unset: Vec<_> = unset.map(|row| row.key.as_str()).collect();
        assert!(unset.iter().all(|key| ["cluster_id", "node_id", "groups"].contains(key)), "{unset:?}");
    }
    let peer_tls = "peer_tls = { cert = 'a', key = 'b', ca = 'c' }";
    let node = load(format!("{SEEDED}{peer_tls}"), &[]);
    check(&node, &node.node_settings().unwrap().to_table().unwrap());
    let namesrv = load_as(Server::Namesrv, peer_tls, &[]).unwrap();
    check(&namesrv, &namesrv.parse::<NamesrvConfig>().unwrap());
}

#[test]
fn a_later_source_wins_except_for_the_released_variables() {
    let file = "retention_ms = 1\nflush = 'sync'\ngrpc.listen = '127.0.0.1:1'\ncluster_secret_file = '/s'\n\
                acl.first_password = 'p'\nlisteners.far-away = { listen = '127.0.0.1:1', advertise = 'a:1' }";
    let mut sources = load(
        file,
        &[
            ("LEDGERMQ_RETENTION_MS", "\"72h\"\r"),
            ("LEDGERMQ_FLUSH", ""),
            ("LEDGERMQ_INSECURE", "no"),
            ("LEDGERMQ_GRPC_LISTEN", "127.0.0.1:2"),
            ("LEDGERMQ_GRPC_EXTERNAL_LISTEN", "127.0.0.1:3"),
            ("LEDGERMQ_CLUSTER_SECRET", SECRET),
            ("LEDGERMQ_ACL_FIRST_PASSWORD_FILE", "/p"),
            ("LEDGERMQ_LISTENERS_FAR_AWAY_ADVERTISE", "b:2"),
            ("LEDGERMQ_LIMITS", "{ idle_ms = '1s', first_frame_ms = '1s' }"),
            ("LEDGERMQ_LIMITS_IDLE_MS", "2s"),
            ("LEDGERMQ_SEEDS", "[::1]:1, [::2]"),
            ("LEDGERMQ_TLS_CERT", "/client.pem"),
            ("LEDGERMQ_TLS", "true"),
        ],
    );
    sources.set_flag("insecure", true, "--insecure");
    for key in ["grpc.listen", "grpc.external_listen"] {
        sources.set_if_unset(key, "127.0.0.1:4", Origin::Flag("--flag"));
    }
    let wanted = "retention_ms = 259200000\nflush = 'sync'\ninsecure = true\ncluster_secret_file = '/s'\n\
                  grpc = { listen = '127.0.0.1:1', external_listen = '127.0.0.1:4' }\nacl.first_password_file = '/p'\n\
                  listeners.far-away = { listen = '127.0.0.1:1', advertise = 'b:2' }\n\
                  limits = { idle_ms = 2000, first_frame_ms = 1000 }\nseeds = ['[::1]:1', '[::2]']";
    assert_eq!(*sources.table(), wanted.parse().unwrap());
    assert_eq!(sources.warnings.len(), 3, "{:?}", sources.warnings);
}

#[test]
fn files_from_windows_editors_give_the_same_values_and_lines() {
    let text = format!("# Gr\u{fc}\u{df}e\n{SEEDED}[limits]\nidle_ms = \"2m\"\n");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let variants: [Vec<u8>; 6] = [
        windows.clone().into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.chars().map(|letter| letter as u8).collect(),
        text.replace("data_dir", "Data-Dir").replace("[limits]\nidle_ms", "[LIMITS]\nidleMs").into(),
    ];
    for bytes in variants {
        let sources = load(&bytes, &[]);
        assert_eq!(sources.table(), load(&text, &[]).table());
        assert!(matches!(sources.origins["limits.idle_ms"], Origin::File { line: 6, .. }), "{bytes:?}");
    }
}

#[test]
fn a_refusal_names_the_line_and_the_way_out() {
    for (line, advice) in [
        ("cluster = “prod”", "typographic quotes"),
        ("cluster\u{a0}= \"prod\"", "invisible character"),
        ("cluster: prod", "key = value"),
        ("; comment", "comment with #"),
        ("retention_ms = 72h", "between quotes"),
        (r#"audit.dir = "C:\Users\mq""#, "backslash"),
        (r#"audit.dir = "logs\new""#, "Windows path"),
        (r"audit.dir = 'C:\logs'", "Windows path"),
        ("retension_ms = 1", "did you mean `retention_ms`?"),
        ("retention = '72h'", "did you mean `retention_ms`?"),
        ("idle_ms = 1", "did you mean `limits.idle_ms`?"),
        ("limits.flush = 'sync'", "did you mean `flush`? Move the line"),
        ("namesrvAddr = 'a:1'", "did you mean `namesrv`?"),
        ("flush = 'asinc'", "did you mean `async`?"),
        ("dataDir = '/other'", "another spelling"),
        ("retention_ms = '64MiB'", "a duration such as"),
        ("retention_ms = -1", "milliseconds"),
        ("retention_ms = 5", "at least 1000"),
        ("limits.idle_ms = '2h'", "from 1000 to 3600000"),
        ("acl.initial_mode = 'enforced'", "acl.initial_mode"),
        ("http_listen = 'localhost:1'", "an IP address"),
        ("namesrv = ['fd00::1']", "[::1]:10911"),
        ("tls.cert = '/cert.pem'", "set both"),
    ] {
        let error = refusal(format!("{SEEDED}{line}\n"), &[]);
        assert!(error.contains("line 4") && error.contains(advice), "{line}: {error}");
    }
    let error = refusal(b"\ncluster = '\xfc'", &[]);
    assert!(error.contains("line 2") && error.contains("UTF-8"), "{error}");
}

#[test]
fn a_refusal_names_the_variable_or_the_item_of_a_list() {
    for (name, text) in
        [("LEDGERMQ_RETENTION_MS", "soon"), ("LEDGERMQ_LIMITS_IDLE_MS", "1ms"), ("LEDGERMQ_SEEDS", "a,a")]
    {
        let error = refusal(SEEDED, &[(name, text)]);
        assert!(error.contains(&format!("variable {name}")), "{error}");
    }
    let without_file = Sources::of(Server::Broker, None, []).unwrap().node_settings().unwrap_err().to_string();
    assert!(without_file.contains("--config, or set LEDGERMQ_SEEDS"), "{without_file}");
    let id = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a01";
    let group = |id: &str| format!("[[groups]]\nname = 'a'\nid = '{id}'\nraft_id = 1\nlisten = '127.0.0.1:1'\n");
    let first = format!("cluster_id = '{id}'\nnode_id = 1\ndata_dir = '/data'\n{}members = []\n", group(id));
    let error = refusal(format!("{first}{}", group("none")), &[]);
    assert!(error.contains("line 12: groups[1].id"), "{error}");
    let error = refusal(format!("{first}{}", group(id)), &[]);
    assert!(error.contains("lacks the key groups[1].members"), "{error}");
}

/// Errors and the output of `--check-config` end up in logs and tickets.
#[test]
fn no_secret_is_quoted() {
    for line in [
        "cluster_secret = 271828",
        "cluster_secret = ['271828']",
        "cluster_secret = \"271828\\q\"",
        "cluster_secrte = '271828'",
        "acl = \"first_password = '271828'\"",
    ] {
        let error = refusal(format!("{SEEDED}{line}"), &[]);
        assert!(error.contains("line 4") && !error.contains("271828"), "{error}");
    }
    let sources = load("acl.first_password = '271828'", &[("LEDGERMQ_CLUSTER_SECRET", SECRET)]);
    let rows = sources.rows(sources.table(), &[]).unwrap();
    let shown: BTreeMap<_, _> =
        rows.iter().filter_map(|row| Some((&*row.key, row.value.as_ref()?.as_str()?))).collect();
    assert_eq!((shown["acl.first_password"], shown["cluster_secret"]), ("<secret>", "<secret>"));
}

#[test]
fn only_a_misspelt_variable_gets_a_warning() {
    for (name, meant) in [
        ("LEDGERMQ_SEED", "LEDGERMQ_SEEDS"),
        ("LEDGERMQ_DATADIR", "LEDGERMQ_DATA_DIR"),
        ("Ledgermq_data_dir", "LEDGERMQ_DATA_DIR"),
        ("LEDGERMQ_RETENTION", "LEDGERMQ_RETENTION_MS"),
        ("LEDGERMQ_IDLE_MS", "LEDGERMQ_LIMITS_IDLE_MS"),
        ("LEDGERMQ_ACL__INITIAL_MODE", "LEDGERMQ_ACL_INITIAL_MODE"),
        ("LEDGERMQ_FIRST_PASSWORD_FILE", "LEDGERMQ_ACL_FIRST_PASSWORD_FILE"),
        ("LEDGERMQ_LISTENERS_OUT_ADVERTIZE", "LEDGERMQ_LISTENERS_NAME_ADVERTISE"),
        ("LEDGERMQ_NAMESRV_ADDR", "LEDGERMQ_NAMESRV"),
        ("LEDGERMQ_NAMESRV_LISTN", "LEDGERMQ_NAMESRV_LISTEN"),
    ] {
        assert_eq!(
            load("", &[(name, "1")]).warnings,
            [format!("the variable {name} has no effect: did you mean {meant}?")]
        );
    }
    let tools = [("NAMESRV_ADDR", "10.0.0.1:9876")];
    assert_eq!((load("", &tools).warnings.len(), load(SEEDED, &tools).warnings.len()), (1, 0));
    let others = "HOST BIN TOOLS TEST_KEEP SIM_SEEDS DRILL_ROUNDS USER PASSWORD_FILE TLS_CA PORT \
                  SERVICE_HOST NAMESRV_PORT NAMESRV_PORT_9876_TCP_ADDR NAMESRV_LISTEN CONFIG";
    for name in others.split(' ') {
        let sources = load("", &[(&format!("LEDGERMQ_{name}"), "tcp://10.0.0.1:9876")]);
        assert!(sources.table().is_empty() && sources.warnings.is_empty(), "{name}: {:?}", sources.warnings);
    }
}

#[test]
fn a_live_setting_reaches_the_broker_without_its_unit() {
    for (given, wanted) in [
        (("retentionMs", "72h"), ("retention_ms", "259200000")),
        (("retention_bytes", "1GB"), ("retention_bytes", "1000000000")),
        (("retention_ms", ""), ("retention_ms", "")),
        (("unknown", "1h"), ("unknown", "1h")),
    ] {
        assert_eq!(plain_setting(given.0, given.1).unwrap(), (wanted.0.to_owned(), wanted.1.to_owned()));
    }
    assert!(plain_setting("retention_ms", "5M").is_err());
}
