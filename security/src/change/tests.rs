//! Tests of the rules for changing users and rights, and of the listings that show the results.

use super::*;
use crate::testing::{acl, entry, keys, password_of, put, set_status, super_user, table, user};

/// Returns the code and the remark with which a change is refused.
#[track_caller]
fn refusal(table: &AccessTable, by: &str, change: Change) -> (i32, String) {
    let error = table.apply(&change, &table.caller(by), &keys()).unwrap_err();
    (error.code, error.remark)
}

fn delete_acl(subject: &str, resource: Option<&str>) -> Change {
    let (subject, resource) = (Some(subject.to_owned()), resource.map(str::to_owned));
    Change::DeleteAcl(DeleteAcl { subject, policy_type: None, resource })
}

fn with_password(name: &str, password: &str) -> UserInfo {
    UserInfo { password: Some(Secret::new(password)), ..user(name) }
}

/// Repeating a change of users or rights must succeed and change nothing. `mqadmin -c` sends each
/// change to every broker, and stops at the first error.
#[test]
fn a_repeated_change_succeeds_and_changes_nothing() {
    let mut table = table(Mode::Enforce);
    for change in [
        Change::CreateUser(user("bob")),
        Change::UpdateUser(with_password("bob", "another")),
        set_status("bob", "DISABLE"),
        put("bob", &["Allow Pub Topic:a", "Allow Sub Group:g"]),
        delete_acl("User:bob", Some("Topic:a")),
        delete_acl("user:bob", None),
        Change::DeleteUser("bob".to_owned()),
        Change::Import(Import { users: vec![user("eve")], acls: vec![acl("eve", "Default", &["Deny All *"])] }),
        Change::SetMode(Mode::Observe),
        Change::Move("broker-b".to_owned()),
    ] {
        let next = table.after(change.clone());
        assert_eq!(next.version.number, table.version.number + 1);
        assert_eq!(next.apply(&change, &Caller::Node, &keys()), Ok(None), "{change:?}");
        table = next;
    }
    assert_eq!(table.version.to_string(), "2.12@broker-b");
}

/// Invalid changes of users and ACLs must get RocketMQ's response codes and remarks, because
/// operators' scripts match on them.
#[test]
fn mistakes_get_the_remarks_of_rocketmq() {
    let no_policies = AclInfo { policies: Vec::new(), subject: "User:alice".to_owned() };
    for (change, code, remark) in [
        (Change::CreateUser(user(" ")), 29, "The username is blank"),
        (Change::DeleteUser(String::new()), 29, "The username is blank"),
        (Change::CreateUser(with_password("bob", " ")), 16, "password can not be blank"),
        (Change::CreateUser(with_password("alice", "another")), 16, "The user is existed"),
        (Change::CreateUser(super_user("alice")), 16, "The user is existed"),
        (Change::UpdateUser(user("bob")), 16, "The user is not exist"),
        (put("bob", &["Allow Pub Topic:a"]), 16, "The subject of User:bob is not exist."),
        (put("alice", &["Allow Pub Queue:a"]), 16, "The resource is null."),
        (put("alice", &["Allow Fly Topic:a"]), 16, "The actions is empty."),
        (put("alice", &["Allow Pub,any Topic:a"]), 16, "The actions can not be Any."),
        (put("alice", &["Allow Pub Topic:a 10.*.*.*"]), 16, "The source ip is invalid."),
        (put("alice", &["Maybe Pub Topic:a"]), 16, "The decision is null or illegal."),
        (Change::PutAcl(no_policies), 1, "The policies is empty."),
        (delete_acl("User:bob", None), 16, "The acl is not exist."),
    ] {
        assert_eq!(refusal(&table(Mode::Enforce), "admin", change), (code, remark.to_owned()));
    }
}

/// Overlong or malformed names and passwords must be refused, with a short remark that does not
/// repeat them in full.
#[test]
fn long_and_odd_texts_are_refused_briefly() {
    let long = "x".repeat(65_536);
    for change in [
        Change::CreateUser(user(&long)),
        Change::CreateUser(user("a\nb")),
        Change::CreateUser(with_password("bob", &long)),
        Change::CreateUser(UserInfo { certificate_names: Some(vec![String::new()]), ..user("bob") }),
        set_status("alice", "disabled"),
        put(&long, &["Allow Pub Topic:a"]),
        Change::PutAcl(acl("alice", "Other", &["Allow Pub Topic:a"])),
        Change::Import(Import { users: vec![user(&long)], acls: Vec::new() }),
    ] {
        assert!(refusal(&table(Mode::Enforce), "admin", change).1.len() < 400);
    }
}

/// A Normal user with the right to update the cluster must not be able to gain a Super user's
/// rights, by any change.
#[test]
fn only_a_super_user_touches_super_users_and_the_mode() {
    let promote = PlainAccount { access_key: "alice".to_owned(), admin: Some(true), ..PlainAccount::default() };
    let changes = [
        Change::CreateUser(super_user("bob")),
        Change::UpdateUser(super_user("alice")),
        Change::UpdateUser(with_password("root", "known to alice")),
        Change::UpdateUser(UserInfo { certificate_names: Some(vec!["alice.example".to_owned()]), ..user("root") }),
        Change::DeleteUser("root".to_owned()),
        Change::PutAccount(promote),
        Change::SetMode(Mode::Off),
        Change::Move("broker-b".to_owned()),
        Change::Reseal,
        Change::Import(Import::default()),
    ];
    let enforced = table(Mode::Enforce).after(Change::CreateUser(super_user("root")));
    let observed = enforced.after(Change::SetMode(Mode::Observe));
    for change in changes {
        assert!(refusal(&enforced, "alice", change.clone()).1.contains("super user"), "{change:?}");
        enforced.apply(&change, &enforced.caller("admin"), &keys()).unwrap();
        assert!(observed.apply(&change, &Caller::Anonymous, &keys()).is_err(), "{change:?}");
    }
    // Try to create the existing Super user with a wrong and with the right password. The refusal
    // must not reveal which guess is right.
    for guess in [with_password("root", "wrong"), user("root")] {
        assert_eq!(refusal(&enforced, "alice", Change::CreateUser(guess)).1, "The user is existed");
    }
    // This user is disabled after its request was identified. The request must not be able to use
    // the lost rights.
    let (root, later) = (enforced.caller("root"), enforced.after(set_status("root", "disable")));
    assert!(later.apply(&set_status("root", "enable"), &root, &keys()).is_err());
}

/// No change may remove the last enabled Super user. Otherwise nobody could administer a cluster
/// that enforces rights.
#[test]
fn no_change_locks_everybody_out() {
    let demote = Change::UpdateUser(UserInfo { user_type: Some("Normal".to_owned()), ..user("admin") });
    let alone = table(Mode::Enforce).after(Change::CreateUser(super_user("root"))).after(set_status("root", "disable"));
    for change in [Change::DeleteUser("admin".to_owned()), set_status("admin", "disable"), demote] {
        assert!(refusal(&alone, "admin", change.clone()).1.contains("last enabled super user"));
        alone.after(set_status("root", "enable")).after(change);
    }
    assert!(AccessTable::first("broker-a", Mode::Enforce, Some(&user("alice")), &keys()).is_err());
    let other_keys = PasswordKeys::new(["another key"]);
    assert!(table(Mode::Off).apply(&Change::SetMode(Mode::Enforce), &Caller::Node, &other_keys).is_err());
}

/// A new user of the same name must not inherit the rights of a deleted one.
#[test]
fn entries_are_replaced_by_resource_and_deleted_with_their_user() {
    let table = table(Mode::Enforce)
        .after(put("alice", &["Allow Pub Topic:b 10.0.0.0/8", "Allow Sub Group:a"]))
        .after(put("alice", &["deny sub,fly topic:b"]));
    assert_eq!(table.acl("alice"), Some(acl("alice", "Custom", &["Deny Sub Topic:b", "Allow Sub Group:a"])));
    assert_eq!(table.acls("User:al", "Group")[0].policies[0].entries, [entry("Allow Sub Group:a")]);
    assert_eq!((table.acls("bob", ""), table.acls("", "Cluster"), table.acl("admin")), (vec![], vec![], None));
    assert_eq!(
        table.after(Change::DeleteUser("alice".to_owned())).after(Change::CreateUser(user("alice"))).acl("alice"),
        None
    );
}

/// Only Super users may read passwords, even while rights are not enforced, because the same
/// passwords will protect the cluster later.
#[test]
fn only_super_users_read_passwords() {
    for mode in [Mode::Off, Mode::Observe, Mode::Enforce] {
        let table = table(mode);
        let passwords =
            |by: Caller| table.users("lic", &by, &keys()).into_iter().map(|it| it.password).collect::<Vec<_>>();
        assert_eq!(passwords(table.caller("admin")), [Some(Secret::new(password_of("alice")))]);
        for by in [table.caller("alice"), Caller::Anonymous, Caller::Node] {
            assert_eq!(passwords(by), [None]);
        }
    }
}

/// After all passwords are encrypted again with a new key, the old key must no longer be needed.
#[test]
fn a_key_can_be_replaced() {
    let (old, new) = (table(Mode::Enforce), PasswordKeys::new(["new"]));
    let both = PasswordKeys::new(["new", "the key of all tests"]);
    assert!(old.apply(&Change::Reseal, &Caller::Node, &new).unwrap_err().remark.contains("admin"));
    assert_eq!(old.apply(&Change::CreateUser(user("alice")), &Caller::Node, &both), Ok(None));
    let resealed = old.apply(&Change::Reseal, &Caller::Node, &both).unwrap().unwrap();
    assert_eq!(resealed.users("", &old.caller("admin"), &new), old.users("", &old.caller("admin"), &keys()));
    assert_eq!(resealed.apply(&Change::Reseal, &Caller::Node, &new), Ok(None));

    let error = old.apply(&Change::CreateUser(user("bob")), &Caller::Node, &PasswordKeys::default()).unwrap_err();
    assert!(error.remark.contains("cluster_secret"));
}

/// Two users must not share the name of a client certificate. Otherwise that certificate's identity
/// would be ambiguous.
#[test]
fn a_certificate_name_has_one_user() {
    let named = |name| UserInfo { certificate_names: Some(vec!["app.example".to_owned()]), ..user(name) };
    let table = table(Mode::Enforce).after(Change::UpdateUser(named("alice")));
    assert!(refusal(&table, "admin", Change::CreateUser(named("bob"))).1.contains("app.example is in use"));
}

/// A change must be refused if it would make the table of users too large to replicate.
#[test]
fn the_table_stays_within_its_limits() {
    let many = |name: &str, count: usize| {
        let texts: Vec<String> = (0..count).map(|n| format!("Allow Pub Topic:{n:0>250}")).collect();
        put(name, &texts.iter().map(String::as_str).collect::<Vec<_>>())
    };
    let large = table(Mode::Enforce).after(many("alice", MAX_ENTRIES));
    assert!(refusal(&large, "admin", put("alice", &["Allow Pub Topic:a"])).1.contains("at most 4096 entries"));
    assert!(refusal(&large, "admin", many("admin", MAX_ENTRIES)).1.contains("is full"));
}

/// `mqadmin deleteAcl` names no policy type. It must still revoke an imported Default entry.
#[test]
fn a_deletion_without_a_policy_type_covers_both_policies() {
    let default = acl("alice", "Default", &["Allow Pub Topic:*"]);
    let before =
        table(Mode::Enforce).after(put("alice", &["Allow Sub Topic:*"])).after(Change::PutAcl(default.clone()));
    assert_eq!(before.after(delete_acl("User:alice", Some("Topic:*"))).acl("alice"), None);

    let (subject, resource) = (Some("User:alice".to_owned()), Some("Topic:*".to_owned()));
    let custom_only = DeleteAcl { subject, policy_type: Some("Custom".to_owned()), resource };
    assert_eq!(before.after(Change::DeleteAcl(custom_only)).acl("alice"), Some(default));
}

/// A new user of the same name must not inherit a quota, and the table must stay readable by
/// release 0.2.0 while it has none.
#[test]
fn a_quota_keeps_its_other_limits_and_ends_with_its_user() {
    let rates = |messages_per_second, bytes_per_second| Rates { messages_per_second, bytes_per_second };
    let quota = |subject: &str, send| Quota { subject: subject.parse().unwrap(), send, read: Rates::default() };
    let set = |subject, send| Change::SetQuota(quota(subject, send));
    let plain = table(Mode::Enforce);
    let limited =
        plain.after(set("User:alice", rates(Some(5), Some(6)))).after(set("user:alice", rates(Some(0), None)));
    assert!(limited.quotas().eq([&quota("User:alice", rates(None, Some(6)))]));
    assert_eq!(AccessTable::decode(&limited.encode()).unwrap(), limited);
    for ended in [set("User:alice", Rates::UNLIMITED), Change::DeleteUser("alice".to_owned())] {
        let ended = limited.after(ended);
        assert_eq!((ended.quotas().count(), &ended.encode()[..2]), (0, &[8, 1][..]), "field 1 is the format");
    }
    assert_eq!(limited.encode()[..2], [8, 2]);
    for refused in ["User:nobody", "Topic:Orders*", "User:admin"] {
        assert!(
            plain.apply(&set(refused, rates(Some(1), None)), &plain.caller("alice"), &keys()).is_err(),
            "{refused}"
        );
    }
}

/// Without its Default denial, the topic would fall under the right for all topics.
#[test]
fn a_deletion_without_a_policy_type_keeps_a_default_denial() {
    let default = acl("alice", "Default", &["Allow Pub Topic:*", "Deny All Topic:orders"]);
    let imported = table(Mode::Enforce).after(Change::PutAcl(default));
    let before = imported.after(put("alice", &["Allow Sub Topic:orders"]));
    assert_eq!(before.after(delete_acl("User:alice", Some("Topic:orders"))).acl("alice"), imported.acl("alice"));
}
