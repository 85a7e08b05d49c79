//! Tests of identification and rights checks in the three access control modes: off, observe and
//! enforce.

use ledgermq_protocol::acl::{Observed, TestRequest, UserInfo};
use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::remoting::signature::Credentials;

use super::*;
use crate::testing::{HERE, entry, keys, password_of, put, set_status, table, user};
use crate::{Action, Change, ResourceKind, Secret};

const SEND: i32 = 310;
const TO_ORDERS: Need<'static> = Need::Right { kind: ResourceKind::Topic, name: "orders", actions: &[Action::Pub] };

fn guard_of(table: AccessTable) -> Guard {
    let guard = Guard::new(Mode::Off, keys(), Audit::disabled());
    assert!(guard.offer(table));
    guard
}

fn change(guard: &Guard, change: Change) {
    assert!(guard.offer(guard.table().unwrap().after(change)));
}

fn unsigned() -> RemotingCommand {
    RemotingCommand::request(SEND, 1).with_ext("b", "orders").with_body("hello")
}

fn signed_with(name: &str, password: &str) -> RemotingCommand {
    let mut request = unsigned();
    Credentials::new(name, password).sign(&mut request).unwrap();
    request
}

fn signed(name: &str) -> RemotingCommand {
    signed_with(name, &password_of(name))
}

/// Identifies the request's sender and checks its right to send to the topic "orders", as a server
/// does.
fn send(guard: &Guard, request: &RemotingCommand) -> Result<(), Refusal> {
    guard.authorize(&guard.identify(request, &Origin::Plain, HERE)?, TO_ORDERS, HERE, SEND)
}

fn observed(guard: &Guard) -> Vec<(Option<String>, Option<String>, u64)> {
    guard.observed().refusals.into_iter().map(|line| (line.user, line.right, line.count)).collect()
}

/// A refusal must tell the client which right it lacks, but must not reveal which users exist.
#[test]
fn enforce_answers_in_the_words_of_rocketmq() {
    let guard =
        guard_of(table(Mode::Enforce).after(Change::CreateUser(user("bob"))).after(set_status("bob", "disable")));
    let remark = |request: RemotingCommand| {
        let refusal = send(&guard, &request).unwrap_err();
        assert_eq!(refusal.code(), ResponseCode::NO_PERMISSION);
        refusal.to_string()
    };
    assert_eq!(remark(unsigned()), "username cannot be null.");
    for request in [
        signed_with("alice", "wrong"),
        signed("bob"),
        signed("nobody"),
        signed_with("nobody", ""),
        signed(&"x".repeat(65_536)),
        unsigned().with_ext("AccessKey", "admin"),
        signed("alice").with_ext("AccessKey", "admin"),
    ] {
        assert_eq!(remark(request), "check signature failed.");
    }
    let start = "User:alice has no permission to access Topic:orders from 10.1.2.3";
    let remedy = format!("{start}, no matched policies. An operator can allow it: ledgermq admin acl allow alice");
    assert_eq!(remark(signed("alice")), format!("{remedy} Pub Topic:orders"));
    // The command replaces the entry, so it must keep the rights that the user has.
    change(&guard, put("alice", &["Allow Sub Topic:orders"]));
    assert_eq!(remark(signed("alice")), format!("{remedy} Sub,Pub Topic:orders"));
    // A producer that lacks only an address must not be offered the right to read.
    change(&guard, put("alice", &["Allow Pub Topic:orders 10.9.9.9"]));
    let producer = guard.identify(&signed("alice"), &Origin::Plain, HERE).unwrap();
    let refusal = guard.authorize(&producer, Need::Route("orders"), HERE, SEND).unwrap_err().to_string();
    assert!(refusal.ends_with("acl allow alice Pub Topic:orders --from 10.9.9.9,10.1.2.3"), "{refusal}");
    change(&guard, put("alice", &["Deny Pub Topic:orders"]));
    assert_eq!(remark(signed("alice")), format!("{start}, the decision is deny."));
    change(&guard, put("alice", &["Allow Pub Topic:orders"]));
    assert_eq!(send(&guard, &signed("alice")), Ok(()));
}

/// A client certificate identifies the user only for unsigned requests. It must not make up for a
/// wrong signature, or give the client a node's rights.
#[test]
fn a_certificate_identifies_only_unsigned_requests() {
    let names = Some(vec!["alice.example".to_owned()]);
    let guard = guard_of(
        table(Mode::Enforce).after(Change::UpdateUser(UserInfo { certificate_names: names, ..user("alice") })),
    );
    let name = |request: &RemotingCommand, names: &[&str]| {
        let origin = Origin::Tls { certificate_names: names.iter().map(ToString::to_string).collect() };
        guard.identify(request, &origin, HERE).ok().map(|caller| caller.name().unwrap().to_owned())
    };
    assert_eq!(name(&unsigned(), &["other", "alice.example"]).as_deref(), Some("alice"));
    assert_eq!(name(&signed("admin"), &["alice.example"]).as_deref(), Some("admin"));
    assert_eq!(name(&signed_with("alice", "wrong"), &["alice.example"]), None);
    assert_eq!(name(&unsigned(), &["admin"]), None, "a user's name is not a certificate name");
    change(&guard, set_status("alice", "disable"));
    assert_eq!(name(&unsigned(), &["alice.example"]), None);
}

/// A server that waits for its first table of users must answer clients with "not ready". It must
/// still serve nodes, which bring that table.
#[test]
fn clients_wait_for_the_first_table() {
    let held = Guard::new(Mode::Off, keys(), Audit::disabled());
    held.hold();
    for guard in [held, Guard::new(Mode::Enforce, keys(), Audit::disabled())] {
        assert!(!guard.is_ready() && !guard.allows(&Caller::Anonymous, TO_ORDERS, HERE));
        assert!(send(&guard, &signed("admin")).unwrap_err().is_not_ready());
        assert!(guard.caller_forwarded("admin:", HERE, SEND).unwrap_err().is_not_ready());
        assert!(guard.authorize(&Caller::Anonymous, TO_ORDERS, HERE, SEND).unwrap_err().is_not_ready());
        let node = guard.identify(&unsigned(), &Origin::Node, HERE).unwrap();
        assert_eq!(guard.authorize(&node, Need::Node, HERE, SEND), Ok(()));
        guard.offer(table(Mode::Off));
        assert_eq!(send(&guard, &unsigned()), Ok(()));
    }
    let released = Guard::default();
    released.hold();
    released.release();
    assert_eq!(send(&released, &unsigned()), Ok(()));
}

/// An older table of users that arrives late must not bring back a revoked right or an earlier
/// access control mode.
#[test]
fn only_a_newer_table_comes_into_force() {
    let old = table(Mode::Off).after(put("alice", &["Allow All *"]));
    let guard = guard_of(old.clone());
    let (flag, tables) = (guard.enforce_flag(), guard.watch());
    let kept = guard.identify(&signed("alice"), &Origin::Plain, HERE).unwrap();
    assert_eq!((kept.name(), flag.load(Ordering::SeqCst)), (Some("alice"), false));

    change(&guard, Change::SetMode(Mode::Enforce));
    change(&guard, put("alice", &["Deny All *"]));
    assert!(!guard.offer(old) && !guard.offer(guard.table().unwrap()));
    assert!(flag.load(Ordering::SeqCst) && *tables.borrow() == guard.table());
    assert!(guard.allows(&kept, TO_ORDERS, HERE) && !guard.allows(&guard.refreshed(&kept), TO_ORDERS, HERE));

    change(&guard, set_status("alice", "disable"));
    assert_eq!(guard.refreshed(&kept).name(), None);
    assert!(guard.confirm(&kept, HERE, SEND).is_err());
}

/// Returns, for each of four ways to reuse a caller that was identified earlier, whether the guard
/// still accepts that caller.
fn still_accepts(guard: &Guard, kept: &Caller) -> [bool; 4] {
    [
        guard.confirm(kept, HERE, SEND).is_ok(),
        guard.refreshed(kept).name().is_some(),
        guard.caller_forwarded(kept.credential().unwrap(), HERE, SEND).is_ok(),
        guard.authorize_in_every_mode(kept, Need::User, HERE, SEND).is_ok(),
    ]
}

/// A leaked password or certificate must stop working when it is replaced, and no earlier.
#[test]
fn a_kept_caller_lasts_as_long_as_its_proof() {
    let with = |password: &str, names: &[&str]| {
        let certificate_names = Some(names.iter().map(ToString::to_string).collect());
        Change::UpdateUser(UserInfo { password: Some(Secret::new(password)), certificate_names, ..user("alice") })
    };
    let rotating = PasswordKeys::new(["a new key", "the key of all tests"]);
    let guard = Guard::new(Mode::Off, rotating, Audit::disabled());
    guard.offer(table(Mode::Enforce).after(with("first", &["a.example", "b.example"])));
    let by_password = guard.identify(&signed_with("alice", "first"), &Origin::Plain, HERE).unwrap();
    let origin = Origin::Tls { certificate_names: ["b.example".to_owned()].into() };
    let by_certificate = guard.identify(&unsigned(), &origin, HERE).unwrap();
    assert!(!format!("{by_password:?}").contains(by_password.credential().unwrap()));
    assert!(guard.caller_forwarded("alice", HERE, SEND).is_err(), "a name alone proves nothing");

    for (change, has_password, has_certificate) in [
        (Change::Reseal, true, true),
        (with("first", &["b.example"]), true, true),
        (with("second", &["b.example"]), false, true),
        (with("second", &["a.example"]), false, false),
    ] {
        assert!(guard.offer(guard.table().unwrap().apply(&change, &Caller::Node, guard.keys()).unwrap().unwrap()));
        assert_eq!(still_accepts(&guard, &by_password), [has_password; 4], "{change:?}");
        assert_eq!(still_accepts(&guard, &by_certificate), [has_certificate; 4], "{change:?}");
    }
}

/// A successful access check must not allocate, because every send needs one. That holds for signed
/// requests, client certificates and forwarded requests.
#[test]
fn a_check_that_passes_allocates_nothing() {
    let certificate_names = Some(vec!["alice.example".to_owned()]);
    let rights = put("alice", &["Deny Pub Topic:orders-old", "Allow Pub Topic:ord* 10.0.0.0/8", "Deny All *"]);
    let table = table(Mode::Enforce).after(Change::UpdateUser(UserInfo { certificate_names, ..user("alice") }));
    let guard = guard_of(table.after(rights));
    let certified = Origin::Tls { certificate_names: ["alice.example".to_owned()].into() };
    for (request, origin) in [(signed("alice"), Origin::Plain), (unsigned(), certified)] {
        let check = || {
            let caller = guard.identify(&request, &origin, HERE).unwrap();
            guard.authorize(&caller, Need::topic("orders", &[Action::Pub]), HERE, SEND).unwrap();
            let forwarded = guard.caller_forwarded(caller.credential().unwrap(), HERE, SEND).unwrap();
            guard.authorize(&forwarded, TO_ORDERS, HERE, SEND).unwrap();
        };
        // This first run is not measured: a thread's first look-up allocates, to register the
        // thread with the table's `ArcSwap`.
        check();
        assert_eq!(allocation_counter::measure(check).count_total, 0);
    }
    let (request, refuse) = (signed("nobody"), |request| send(&guard, request).unwrap_err());
    assert_ne!(allocation_counter::measure(|| drop(refuse(&request))).count_total, 0, "the counter is not in use");
}

/// The mode `observe` serves every request, and lists those that `enforce` would refuse. A listed
/// request disappears once its user and right exist.
#[test]
fn observe_serves_all_and_lists_the_remaining_work() {
    let guard = guard_of(table(Mode::Off));
    let requests = [unsigned(), signed("admin"), signed("alice"), signed("alice"), signed("bob")];
    let send_all = || requests.iter().for_each(|request| send(&guard, request).unwrap());
    send_all();
    assert_eq!(observed(&guard), []);

    change(&guard, Change::SetMode(Mode::Observe));
    send_all();
    let right = Some("Pub on Topic:orders".to_owned());
    let lines = [(None, right.clone(), 2), (Some("alice".to_owned()), right, 2), (Some("bob".to_owned()), None, 1)];
    assert_eq!(observed(&guard), lines);
    change(&guard, Change::CreateUser(user("bob")));
    assert_eq!(observed(&guard), lines[..2]);
    change(&guard, put("alice", &["Allow Pub Topic:ord*"]));
    assert_eq!(observed(&guard), lines[..1]);
    change(&guard, Change::SetMode(Mode::Enforce));
    assert_eq!(observed(&guard), []);
}

/// Requests with many invented user names must neither fill the memory nor push a real user out of
/// the list of would-be refusals.
#[test]
fn strangers_have_a_bounded_share_of_the_list() {
    let guard = guard_of(table(Mode::Observe));
    for n in 0..2 * observed::SHARE_MAX {
        guard.identify(&signed(&format!("{n}\n{}", "x".repeat(2_000))), &Origin::Plain, HERE).unwrap();
    }
    send(&guard, &signed("alice")).unwrap();
    let Observed { refusals, unlisted } = guard.observed();
    assert_eq!((refusals.len(), unlisted), (observed::SHARE_MAX + 1, observed::SHARE_MAX as u64));
    assert!(refusals.iter().filter_map(|line| line.user.as_ref()).all(|name| name.len() < 300 && !name.contains('\n')));
    assert_eq!(refusals.last().unwrap().user.as_deref(), Some("alice"));
}

/// A server whose key cannot decrypt the stored passwords must refuse those users, and its status
/// must show the cause.
#[test]
fn a_missing_password_key_lets_nobody_in() {
    let guard = Guard::new(Mode::Off, PasswordKeys::new(["another key"]), Audit::disabled());
    guard.offer(table(Mode::Enforce));
    assert!(send(&guard, &signed("admin")).is_err() && send(&guard, &signed_with("admin", "")).is_err());
    let status = guard.status(true);
    assert_eq!((status.users, status.unreadable_passwords, &status.used_key_ids), (2, 2, &keys().ids()));
    assert_ne!(status.key_ids, status.used_key_ids);
}

/// LEDGER_ACL_TEST must answer as if rights were enforced, even while they are not, and must name
/// the ACL entry that decides.
#[test]
fn a_test_names_the_deciding_entry() {
    let entries = ["Allow Pub Topic:pay* 10.0.0.0/8", "Deny All Topic:*", "Allow Sub Group:g"];
    let guard = guard_of(table(Mode::Off).after(put("alice", &entries)));
    let test = |question: &str| {
        let words: Vec<String> = question.split(' ').map(str::to_owned).collect();
        let [user, action, resource, address] = words.try_into().unwrap();
        let answer = guard.test(&TestRequest { user, action, resource, address: address.parse().unwrap() });
        answer.ok().map(|answer| (answer.allowed, answer.entry))
    };
    assert_eq!(test("alice Pub Topic:payments 10.1.2.3"), Some((true, Some(entry(entries[0])))));
    assert_eq!(test("alice Pub Topic:payments 11.1.2.3"), Some((false, Some(entry(entries[1])))));
    assert_eq!(test("alice Pub Topic:%RETRY%g 10.1.2.3"), Some((true, Some(entry(entries[2])))));
    assert_eq!(test("alice Get Cluster:c 10.1.2.3"), Some((false, None)));
    assert_eq!(test("admin Get Cluster:c 10.1.2.3"), Some((true, None)));
    assert_eq!(test("nobody Get Cluster:c 10.1.2.3"), Some((false, None)));
    assert_eq!((test("alice All Topic:a 10.1.2.3"), test("alice Pub Topic:* 10.1.2.3")), (None, None));
}

/// Only nodes may exchange the table of users, even while rights are not enforced. Otherwise a
/// client could read the encrypted passwords or install its own table.
#[test]
fn only_nodes_exchange_tables() {
    let old = table(Mode::Off);
    let (guard, new) = (guard_of(old.clone()), old.after(Change::CreateUser(user("bob"))));
    let sync = |table: &AccessTable| {
        let request = RemotingCommand::request(code::LEDGER_ACL_SYNC, 1).with_body(table.encode());
        request.with_ext(field::ACL_VERSION, &table.version().to_string())
    };
    for client in [Caller::Anonymous, old.caller("admin")] {
        assert_eq!(guard.answer_sync(&client, &sync(&new)), Err(SyncError::NotNode));
        assert!(guard.require_node(&client, HERE, code::LEDGER_ACL_SYNC).is_err());
    }
    assert!(guard.answer_sync(&Caller::Node, &sync(&new).with_body("junk")).is_err());
    assert_eq!(&guard.version(), old.version());

    let taken = guard.answer_sync(&Caller::Node, &sync(&new)).unwrap();
    assert_eq!((taken.ext.get(field::ACL_VERSION), taken.body.len()), (Some("1.3@broker-a"), 0));
    assert_eq!(guard.answer_sync(&Caller::Node, &sync(&old)).unwrap().body, new.encode());
}

/// An entry for List must neither take away what Get allows, nor give what Get denies.
#[test]
fn list_decides_only_where_no_other_entry_does() {
    let entries =
        ["Allow Get Topic:a*", "Deny List Topic:a1", "Deny Get Topic:b*", "Allow List Topic:b1", "Allow List *"];
    let alice = table(Mode::Enforce).after(put("alice", &entries)).caller("alice");
    let may_watch = |topic| alice.meets(Need::topic(topic, &[crate::Action::Get, crate::Action::List]), HERE).is_ok();
    assert_eq!(["a1", "b1", "c1"].map(may_watch), [true, false, true]);
}
