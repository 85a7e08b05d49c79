//! Tests of the access table's encoding.

use ledgermq_protocol::acl::{Mode, UserInfo};
use proptest::prelude::*;

use super::*;
use crate::testing::{acl, keys, password_of, put, set_status, table, user};
use crate::{Change, Secret};

fn full_table() -> AccessTable {
    table(Mode::Observe)
        .after(Change::CreateUser(UserInfo { certificate_names: Some(vec!["bob.example".to_owned()]), ..user("bob") }))
        .after(set_status("bob", "disable"))
        .after(put("alice", &["Allow Sub,Pub Topic:z* 10.0.0.0/8 ::1", "Deny All *"]))
        .after(Change::PutAcl(acl("alice", "Default", &["Allow Sub Group:g"])))
}

/// The same changes must give the same encoded table of users, because replicas compare those
/// bytes. The bytes must contain no plain password, because they end up in backups.
#[test]
fn the_same_changes_give_the_same_bytes_without_passwords() {
    let bytes = full_table().encode();
    assert_eq!(bytes, full_table().encode());
    assert_eq!(AccessTable::decode(&bytes), Ok(full_table()));
    assert!(!String::from_utf8_lossy(&bytes).contains("password-of"));
}

/// A table of users that was stored in format 1 must stay readable, including its passwords. This
/// also pins the key derivation and the password encryption.
#[test]
fn a_stored_table_is_still_read() {
    let stored = AccessTable::decode(include_bytes!("format-1.bin")).unwrap();
    assert_eq!(stored, full_table());
    assert_eq!(keys().open("bob", &stored.users["bob"].password), Some(Secret::new(password_of("bob"))));
}

/// A table of users with an unknown format or invalid values must be refused. If only partly
/// understood, it could grant more than its author meant.
#[test]
fn unknown_contents_are_refused() {
    let decode_after = |change: fn(&mut StoredTable)| {
        let mut stored = StoredTable::decode(full_table().encode()).unwrap();
        change(&mut stored);
        AccessTable::decode(&stored.encode_to_vec()).unwrap_err()
    };
    assert_eq!(decode_after(|it| it.format = 3), TableError::Format(3));
    assert_eq!(decode_after(|it| it.mode.clear()), TableError::Damaged("mode"));
    assert_eq!(decode_after(|it| it.users[1].name = "admin".to_owned()), TableError::Damaged("order of users"));
    assert_eq!(decode_after(|it| it.users[1].status.clear()), TableError::Damaged("status of a user"));
    assert_eq!(
        decode_after(|it| it.users[1].custom_entries[1].decision.clear()),
        TableError::Damaged("entry of a policy")
    );
    assert!(matches!(decode_after(|it| it.mode = "x".repeat(TABLE_BYTES_MAX)), TableError::TooLarge(_)));
    assert_eq!(AccessTable::decode(&[]), Err(TableError::Format(0)));
}

proptest! {
    /// Decoding a damaged table of users must not panic. It must give an error, or a table that
    /// survives a round trip.
    #[test]
    fn damaged_bytes_do_not_panic(at: prop::sample::Index, byte: u8) {
        let mut bytes = full_table().encode().to_vec();
        *at.get_mut(&mut bytes) = byte;
        if let Ok(table) = AccessTable::decode(&bytes) {
            prop_assert_eq!(AccessTable::decode(&table.encode()), Ok(table));
        }
    }
}
