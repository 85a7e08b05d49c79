//! Tests of the conversion of ACL 1.0.

use ledgermq_protocol::acl::{AclList, Mode, UserList};
use ledgermq_protocol::json::Body;

use super::*;
use crate::encoding::{Text, saved_on_windows};
use crate::testing::{HERE, acl, keys, put, table};
use crate::{AccessTable, Caller, Change, Need};

fn convert(text: impl AsRef<[u8]>) -> Result<Conversion, FileError> {
    convert_file(&Text::new(text.as_ref()))
}

fn import(text: &str) -> (AccessTable, Vec<String>) {
    let Conversion { import, notes } = convert(text).unwrap();
    (table(Mode::Enforce).after(Change::Import(import)), notes)
}

fn account(lines: &str) -> String {
    format!("accounts:\n  - {{ accessKey: app, secretKey: app-secret, {lines} }}\n")
}

/// Importing RocketMQ's example `plain_acl.yml` must give the same users and ACLs as RocketMQ
/// 5.4.0's own migration of that file.
#[test]
fn the_official_example_gives_the_official_listings() {
    let (table, notes) = import(include_str!("vectors/plain_acl.yml"));
    let users = UserList(table.users("mig", &table.caller("admin"), &keys()));
    assert_eq!(users.to_json(), include_str!("vectors/users-5.4.0.json").trim_end());
    assert_eq!(AclList(table.acls("", "")).to_json(), include_str!("vectors/acls-5.4.0.json").trim_end());
    let notes = notes.join("\n");
    assert!(notes.contains("10.10.103.*") && notes.contains("192.168.1.*") && !notes.contains("12345678"), "{notes}");
}

/// For every combination of a topic's own permission and the account's default permission, the
/// converted entries must allow exactly what ACL 1.0 allowed.
#[test]
fn sending_and_consuming_keep_their_meaning() {
    let words = ["DENY", "PUB", "SUB", "PUB|SUB", "SUB|PUB", "pub", "ANY"];
    for (named, default) in words.into_iter().flat_map(|named| words.map(|default| (named, default))) {
        let (table, _) = import(&account(&format!("defaultTopicPerm: {default}, topicPerms: [a={named}, b*=PUB|SUB]")));
        for (topic, word) in [("a", named), ("bc", default)] {
            for (action, letters) in [(Action::Pub, "PUB"), (Action::Sub, "SUB")] {
                let is_allowed = table.caller("app").meets(Need::topic(topic, &[action]), HERE).is_ok();
                assert_eq!(is_allowed, word.contains(letters), "{action} on {topic}: a={named}, default {default}");
            }
        }
    }
}

/// Converting a `plain_acl.yml` must produce a note for each line that is dropped or does not mean
/// what it seems to.
#[test]
fn odd_lines_get_a_note() {
    let (_, notes) = import(&(account("groupPerms: [g=sub, h*=SUB, i]") + "  - { accessKey: app, secretKey: x }"));
    for odd in ["\"sub\" is not a permission", "\"h*=SUB\" is dropped", "\"i\" does not have", "appears again"] {
        assert!(notes.iter().any(|note| note.starts_with("app: ") && note.contains(odd)), "{odd}: {notes:?}");
    }
}

/// A malformed `plain_acl.yml` must fail the import. Skipping an unreadable list of permissions
/// could drop a denial.
#[test]
fn bad_files_are_refused() {
    assert_eq!(convert("accounts:\n  - \"open"), Err(YamlError::Syntax { line: 2 }.into()));
    for text in ["", "42", "accounts: []", "accounts: none"] {
        assert_eq!(convert(text), Err(FileError::NoAccounts), "{text:?}");
    }
    assert_eq!(convert("accounts: [{ accessKey: a }]"), Err(FileError::Key { account: 1, key: "secretKey" }));
    assert_eq!(convert(account("topicPerms: a=DENY")), Err(FileError::Key { account: 1, key: "topicPerms" }));
}

/// Imports an account with these keys. Returns its rights on the topics a and b and on the group a,
/// and the notes without the general last one.
fn rights(keys: &str) -> (String, String) {
    let (table, mut notes) = import(&account(keys));
    let (app, mut rights) = (table.caller("app"), Vec::new());
    for (need, right) in [
        (Need::topic("a", &[Action::Pub]), "Pub:a"),
        (Need::topic("a", &[Action::Sub]), "Sub:a"),
        (Need::topic("b", &[Action::Pub]), "Pub:b"),
        (Need::group("a", &[Action::Sub]), "Group:a"),
    ] {
        rights.extend(app.meets(need, HERE).is_ok().then_some(right));
    }
    notes.pop();
    (rights.join(" "), notes.join("\n"))
}

/// Asserts the rights and a part of the notes for each text of keys. An empty part means no notes.
fn check(cases: &[(&str, &str, &str)]) {
    for (keys, expected, note) in cases {
        let (found, notes) = rights(keys);
        assert_eq!(found, *expected, "{keys}");
        assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{keys}: {notes}");
    }
}

/// Each file must give the rights that the loader of RocketMQ 4.9.8 or 5.3.2 finds in it.
#[test]
fn a_file_means_what_it_meant_to_rocketmq() {
    const ALL: &str = "Pub:a Sub:a Pub:b Group:a";
    check(&[
        ("admin: yes", ALL, "Super user"),
        ("admin: ON", ALL, "Super user"),
        ("admin: 1", ALL, "Super user"),
        ("admin: off", "", ""),
        ("is_admin: true", ALL, "read as admin"),
        ("defaultTopicPerm: PUB, topicperms: [a=DENY]", "Pub:b", "topicperms in line 2 is read as topicPerms"),
        ("topicPerms: [a=PUB], topicPerms: [b=PUB]", "Pub:b", "repeats the key"),
        ("topicPerms: [a=PUB, a=SUB]", "Sub:a", ""),
        ("topicPerms: [a==PUB, =b=PUB]", "Pub:a Pub:b", ""),
        ("topicPerms: '', groupPerms: Null", "", ""),
        ("defaultGroupPerm: SUB, topicPerms: ['%RETRY%a=DENY']", "", ""),
        ("defaultTopicPerm: PUB\u{a0}", "", "is not a permission"),
        ("defaultTopicPerm: SUB, <<: {defaultTopicPerm: PUB, defaultGroupPerm: SUB}", "Sub:a Group:a", ""),
        ("<<: [{defaultTopicPerm: SUB}, {defaultTopicPerm: PUB, <<: {groupPerms: [a=SUB]}}]", "Sub:a Group:a", ""),
        ("<<: {defaultTopicPerm: SUB, defaultTopicPerm: PUB}", "Sub:a", "repeats the key"),
        ("defaultTopicPerm: ~, <<: {defaultTopicPerm: PUB}", "", ""),
        ("defaultTopicPerm: PUB, # note\u{2028}    topicPerms: [a=DENY]", "Pub:b", "line separator"),
    ]);
    let shared =
        "accounts:\n- &base {accessKey: one, secretKey: x, topicPerms: [a=PUB]}\n- {<<: *base, accessKey: app}";
    assert_eq!(import(shared).0.acl("app"), Some(acl("app", "Custom", &["Allow Pub Topic:a"])));
}

/// A slip must get a note. It must neither grant a right, nor lose a denial.
#[test]
fn a_slip_never_widens_a_right() {
    check(&[
        ("admin: maybe", "", "app: admin is neither"),
        ("'<<': {admin: true}", "", "is unknown"),
        ("defaultTopicPerm: SUB, owner: shop", "Sub:a", "app: the key owner in line 2 is unknown"),
        ("topicPerm: [a=PUB]", "", "topicPerm in line 2 is unknown"),
        ("defaultTopicPerm: PUB, defaultGroupPerm: SUB, topicPerm: [a=DENY]", "Pub:b Group:a", "still restrict"),
        ("defaultTopicPerm: PUB|SUB, defaultGroupPerm: SUB, perms: [a=PUB]", "Pub:a Pub:b", "still restrict"),
        ("topicPerms: [a=PUB, b=PUB], TopicPerms: [a=DENY]", "Pub:b", "still restrict"),
        ("defaultTopicPerm: PUB, topicPerms: [a DENY]", "Pub:b", "does not have the form"),
        ("defaultTopicPerm: PUB, topicPerms: [a＝DENY]", "Pub:b", "does not have the form"),
        ("defaultTopicPerm: PUB, topicPerms: [a\u{200b}=DENY]", "Pub:b", "does not have the form"),
        ("defaultTopicPerm: PUB, topicPerms: ['a=PUB, b=DENY']", "", "does not have the form"),
    ]);
    let (_, notes) = import(&(account("secretKey:hunter") + "whitelist: [a]\ndataVersion: []\n---\nb: c"));
    let notes = notes.join("\n");
    assert!(notes.contains("whitelist in line 3") && notes.contains("another YAML document"), "{notes}");
    assert!(!notes.contains("hunter") && !notes.contains("dataVersion"), "{notes}");
}

/// A password that looks like a number must stay as written, or its clients could not sign in. A
/// note must say where RocketMQ 4 may have read another password.
#[test]
fn a_password_stays_as_written() {
    let differs =
        ["01234567", "0x1234ab", "0b101", "+1234567", "1_000", "12:34:56", "1.50", "12e7", "2024-01-01", "yes"];
    let same = ["12345678", "-1234567", "0o1234567", "123456789012345678901234", "1secret", "'010'", "!!str 010"];
    for written in differs.into_iter().chain(same) {
        let Conversion { import, notes } =
            convert(format!("accounts: [{{accessKey: a, secretKey: {written}}}]")).unwrap();
        let password = written.trim_start_matches("!!str ").trim_matches('\'');
        assert_eq!(import.users[0].password, Some(Secret::new(password)));
        assert_eq!(notes[0].contains("as written"), differs.contains(&written), "{written}");
    }
}

/// The encoding of a file must not change the import. A password in a code page must be refused.
#[test]
fn files_from_windows_import_alike() {
    let text = include_str!("vectors/plain_acl.yml");
    let commented = [b"# \xd5\xcb\xbb\xa7\n", text.as_bytes()].concat();
    for bytes in saved_on_windows(text).into_iter().chain([commented]) {
        assert_eq!(convert(bytes).unwrap(), convert(text).unwrap());
    }
    assert_eq!(convert(b"accounts: [{accessKey: a, secretKey: gr\xfcn}]"), Err(FileError::Encoding { account: 1 }));
}

/// A small file must not exhaust the stack or the memory.
#[test]
fn deep_and_exploding_files_are_refused() {
    let chain = |copies: usize| -> String {
        let link = |n: usize| format!("- &a{} [{}]\n", n + 1, format!("*a{n}, ").repeat(copies));
        format!("- &a0 x\n{}", (0..99).map(link).collect::<String>())
    };
    for text in ["- ".repeat(99_999), chain(1), chain(9)] {
        assert!(matches!(convert(text), Err(FileError::Yaml(YamlError::TooComplex { .. }))));
    }
    assert_eq!(convert("accounts: &a [*a]"), Err(YamlError::Syntax { line: 1 }.into()));
}

/// An update of an ACL 1.0 account must replace only the permissions that it sets. RocketMQ 4's
/// tools send only what changes, and cannot express prefix entries.
#[test]
fn an_update_replaces_only_its_own_parts() {
    let entries = ["Allow Pub Topic:old", "Deny All Topic:secret*", "Allow Sub Group:g"];
    let before = table(Mode::Enforce).after(put("alice", &entries));
    let topics = Permissions { named: Some(vec!["new=SUB".to_owned()]), default: None };
    let update = PlainAccount { access_key: "alice".to_owned(), topics, ..PlainAccount::default() };
    let after = before.after(Change::PutAccount(update.clone()));
    assert_eq!(after.acl("alice"), Some(acl("alice", "Custom", &[entries[1], entries[2], "Allow Sub Topic:new"])));
    assert_eq!(after.users["alice"].password, before.users["alice"].password);

    let white = PlainAccount { white_remote_address: Some("10.*.*.*".to_owned()), ..update };
    assert!(after.apply(&Change::PutAccount(white), &Caller::Node, &keys()).is_err());
}

/// Repeating an update of an ACL 1.0 account must change nothing, because
/// `mqadmin updateAclConfig -c` sends it to every broker.
#[test]
fn a_repeated_account_changes_nothing() {
    let permissions =
        |named: &str| Permissions { named: Some(vec![named.to_owned()]), default: Some("PUB|SUB".to_owned()) };
    let (topics, groups) = (permissions("t=PUB"), permissions("g=SUB"));
    let change =
        Change::PutAccount(PlainAccount { access_key: "alice".to_owned(), topics, groups, ..Default::default() });
    assert_eq!(table(Mode::Enforce).after(change.clone()).apply(&change, &Caller::Node, &keys()), Ok(None));
}

/// Changing an ACL 1.0 account's default permission must keep a Deny entry that an operator has
/// added for one topic.
#[test]
fn an_update_keeps_other_default_entries() {
    let before = table(Mode::Enforce).after(Change::PutAcl(acl("alice", "Default", &["Deny All Topic:secret"])));
    let topics = Permissions { named: None, default: Some("PUB".to_owned()) };
    let after =
        before.after(Change::PutAccount(PlainAccount { access_key: "alice".to_owned(), topics, ..Default::default() }));
    assert_eq!(after.acl("alice"), Some(acl("alice", "Default", &["Deny All Topic:secret", "Allow Pub Topic:*"])));
}
