//! Tests of the audit trail's lines and files.

use std::fs;

use ledgermq_protocol::acl::Import;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::signature::Credentials;

use super::*;
use crate::plain_acl::PlainAccount;
use crate::testing::{HERE, acl, keys, put, set_status, table, user};
use crate::{Guard, Need, Origin};

fn start(dir: &Path) -> Audit {
    Audit::start(&AuditConfig::default(), Some(dir)).unwrap()
}

fn lines(path: &Path) -> Vec<Value> {
    fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Every kind of change that carries a password must appear in the audit trail without that
/// password.
#[test]
fn changes_are_recorded_without_passwords() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, table) = (start(dir.path()), table(Mode::Enforce));
    let account = PlainAccount { access_key: "bob".to_owned(), secret_key: user("bob").password, ..Default::default() };
    for change in [
        Change::CreateUser(user("bob")),
        Change::UpdateUser(user("bob")),
        Change::PutAccount(account),
        Change::Import(Import { users: vec![user("bob")], acls: Vec::new() }),
        put("bob", &["Allow Pub Topic:orders"]),
    ] {
        audit.changed(&table.caller("admin"), HERE, &change, table.version());
    }
    drop(audit);
    let lines = lines(&dir.path().join("changes.jsonl"));
    assert_eq!(lines.len(), 5);
    for line in &lines {
        assert_eq!([&line["user"], &line["address"], &line["version"]], ["admin", "10.1.2.3", "1.2@broker-a"]);
        let text = line.to_string();
        assert!(text.contains("bob") && !text.contains("password-of"), "{text}");
    }
    assert_eq!(lines[4]["details"]["policies"][0]["entries"][0]["resource"], "Topic:orders");
}

/// A large change of users and rights must be recorded completely, even if it has more lines than
/// the audit queue has slots. Each line must stay below 16 KiB, where log collectors cut lines.
#[test]
fn a_large_change_is_recorded_whole_in_short_lines() {
    let dir = tempfile::tempdir().unwrap();
    let (audit, table) = (start(dir.path()), table(Mode::Enforce));
    let entries: Vec<String> = (0..1_000).map(|n| format!("Allow Pub Topic:orders-{n}")).collect();
    let acl = acl("bob", "Custom", &Vec::from_iter(entries.iter().map(String::as_str)));
    let users = (0..2 * QUEUE_LEN).map(|n| user(&format!("imported-{n}"))).collect();
    for change in [Change::PutAcl(acl.clone()), Change::Import(Import { users, acls: vec![acl] })] {
        audit.changed(&Caller::Node, HERE, &change, table.version());
    }
    drop(audit);
    let path = dir.path().join("changes.jsonl");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.lines().all(|line| line.len() < 16 << 10));
    assert_eq!((text.matches("imported-").count(), text.matches("Topic:orders-").count()), (2 * QUEUE_LEN, 2_000));
    let imported: Vec<Value> = lines(&path).into_iter().filter(|line| line["change"] == "import").collect();
    assert!(imported.iter().zip(1..).all(|(line, n)| line["part"] == n && line["parts"] == imported.len()));
}

/// The audit trail must name the exact cause of a refusal, which the client is not told. A repeated
/// refusal is recorded only once.
#[test]
fn refusals_name_their_cause_once() {
    let dir = tempfile::tempdir().unwrap();
    let guard = Guard::new(Mode::Enforce, keys(), start(dir.path()));
    let table = table(Mode::Enforce).after(Change::CreateUser(user("bob"))).after(set_status("bob", "disable"));
    guard.offer(table.clone());
    for name in ["alice", "alice", "bob", "nobody"] {
        let mut request = RemotingCommand::request(310, 1).with_body("the body");
        Credentials::new(name, "wrong").sign(&mut request).unwrap();
        guard.identify(&request, &Origin::Plain, HERE).unwrap_err();
    }
    guard.authorize(&table.caller("alice"), Need::route("orders"), HERE, 105).unwrap_err();
    drop(guard);

    let mut lines = lines(&dir.path().join("refusals.jsonl"));
    let reasons: Vec<&Value> = lines.iter().map(|line| &line["reason"]).collect();
    let wrong = "the signature does not match the user's password";
    assert_eq!(reasons, [wrong, "the user is disabled", "the user does not exist", "no entry matches"]);
    assert_eq!(lines[1]["omitted"], 1);
    assert!(lines[3].as_object_mut().unwrap().remove("timeMs").is_some());
    let expected = json!({
        "event": "refused", "user": "alice", "address": "10.1.2.3", "request": "GET_ROUTEINFO_BY_TOPIC",
        "right": "Pub or Sub or Get or List on Topic:orders", "reason": "no entry matches", "omitted": 0,
    });
    assert_eq!(lines[3], expected);
}

/// A flood of refused requests must neither fill the disk nor push the record of a change out of
/// the audit trail.
#[test]
fn retention_bounds_each_trail_on_its_own() {
    let dir = tempfile::tempdir().unwrap();
    let mut files = Files::new(dir.path(), 64 << 10);
    files.append(Trail::Changes, "\"kept\"\n");
    for n in 0..200 {
        files.append(Trail::Refusals, &format!("{n:<999}\n"));
    }
    let size: u64 = dir.path().read_dir().unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(size <= 32 << 10, "{size}");
    assert_eq!(lines(&dir.path().join("changes.jsonl")), ["kept"]);
    let refusals = ["refusals.jsonl.1", "refusals.jsonl"].map(|name| lines(&dir.path().join(name))).concat();
    assert_eq!(refusals, (180..200).collect::<Vec<_>>());
}

/// A tenant's flood of requests must not push a change of users out of the files, and the files
/// must stay within their limit.
#[test]
fn changes_of_users_outlive_a_flood_of_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (config, table) = (AuditConfig { retention_bytes: 64 << 10, ..AuditConfig::default() }, table(Mode::Enforce));
    for name in ["bob", "carol"] {
        let audit = Audit::start(&config, Some(dir.path())).unwrap();
        audit.changed(&Caller::Node, HERE, &Change::CreateUser(user(name)), table.version());
        (0..500).for_each(|_| audit.requested(&table.caller("alice"), HERE, 17, r#"Topic:"event":"change""#, None));
    }
    let kept = lines(&dir.path().join("changes.jsonl.2"));
    assert_eq!(Vec::from_iter(kept.iter().map(|line| &line["details"]["username"])), ["bob", "carol"]);
    let size: u64 = dir.path().read_dir().unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(size <= 32 << 10, "{size}");
}

/// A flood of requests must leave room in the queue for a change of users.
#[test]
fn a_change_of_users_finds_room_in_a_flooded_queue() {
    let (queue, queued) = mpsc::sync_channel(QUEUE_LEN);
    let writer = Writer { queue, queued: Arc::default(), thread: thread::spawn(|| ()) };
    let audit = Audit { writer: Some(writer), dropped: 0.into() };
    (0..QUEUE_LEN).for_each(|_| audit.requested(&Caller::Anonymous, HERE, 215, "Topic:orders", None));
    audit.changed(&Caller::Node, HERE, &Change::Reseal, &TableVersion::default());
    assert!(queued.try_iter().last().unwrap().1.contains("reseal"));
}

/// A blocked disk must not hold up requests. The audit trail must say how many lines were dropped
/// meanwhile.
#[test]
fn lines_that_find_the_queue_full_are_counted() {
    let (queue, queued) = mpsc::sync_channel(1);
    let audit = Audit {
        writer: Some(Writer { queue, queued: Arc::default(), thread: thread::spawn(|| ()) }),
        dropped: 0.into(),
    };
    let write = || audit.requested(&Caller::Anonymous, HERE, 215, "Topic:orders", None);
    (0..4).for_each(|_| write());
    assert!(!queued.recv().unwrap().1.contains("droppedLines"));
    write();
    assert!(queued.recv().unwrap().1.contains("\"droppedLines\":3"));
}

/// An unusable `audit.dir` must prevent the server's start, instead of silently losing all audit
/// lines.
#[test]
fn only_a_configured_folder_is_created_at_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit");
    drop(start(&path));
    let disabled = Audit::start(&AuditConfig { enabled: false, ..AuditConfig::default() }, Some(&path)).unwrap();
    disabled.requested(&Caller::Node, HERE, 215, "Topic:orders", None);
    drop(disabled);
    assert!(!path.try_exists().unwrap());

    fs::write(&path, "a file").unwrap();
    let error = Audit::start(&AuditConfig { dir: Some(path), ..AuditConfig::default() }, None).unwrap_err();
    assert!(error.to_string().contains("audit.dir"));
}
