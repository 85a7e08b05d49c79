//! The nodes that run under a Raft group's name, but belong to another group. `unsafe-recover`
//! leaves such nodes behind. Clients that call them directly are not served, or are served wrongly.

use std::collections::BTreeMap;

use ledgermq_protocol::extension::rival;

use crate::admin::checkup::{Group, Member};

/// Returns one error for each rival that a member of `group` has heard of.
pub(super) fn rivals(group: &Group) -> Vec<String> {
    let reported = group.members.iter().filter_map(Member::status).filter_map(|status| status["rivals"].as_array());
    let by_address: BTreeMap<&str, &str> =
        reported.flatten().filter_map(|it| Some((it["address"].as_str()?, it["kind"].as_str()?))).collect();
    let error = |(address, kind): (&str, &str)| {
        let mend = "see \"Old machines return\" in the manual";
        let what = match kind {
            rival::STOPPED => {
                format!("keeps a stopped replica of the group that `unsafe-recover` has replaced: {mend}")
            }
            rival::REPLACED => format!("still runs the group that `unsafe-recover` has replaced: stop it, and {mend}"),
            rival::COPY => "runs a copy of this group: stop it, or give it name servers of its own".to_owned(),
            _ => format!("runs another group that `unsafe-recover` has made under this name: stop it, and {mend}"),
        };
        format!("{}: the node at {address} {what}", group.name)
    };
    by_address.into_iter().map(error).collect()
}
