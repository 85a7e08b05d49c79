//! The broker names of groups, and the slots that belong to them.

use crate::layout::Layout;

/// Returns the first `count` names of `broker-a` to `broker-z`, `broker-aa` and so on that no group
/// has ever had.
pub fn next_group_names(layout: &Layout, count: usize) -> Vec<String> {
    (0..).map(name_at).filter(|name| !layout.groups.contains_key(name)).take(count).collect()
}

fn name_at(position: usize) -> String {
    let (mut letters, mut rest) = (String::new(), position + 1);
    while rest > 0 {
        letters.insert(0, char::from(b'a' + ((rest - 1) % 26) as u8));
        rest = (rest - 1) / 26;
    }
    format!("broker-{letters}")
}

/// Returns the slot that the group has wherever it can: 0 for `broker-a`, 1 for `broker-b`.
pub(crate) fn usual_slot(name: &str) -> Option<usize> {
    match name.strip_prefix("broker-")?.as_bytes() {
        [letter @ b'a'..=b'z'] => Some(usize::from(letter - b'a')),
        _ => None,
    }
}

/// Whether a node's config would accept `name` as a broker name.
pub(crate) fn is_broker_name(name: &str) -> bool {
    (1..=127).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-@".contains(&byte))
}
