//! Gives the groups their stable addresses, and says what is wrong with them.

use std::collections::BTreeSet;

use crate::address::{StableAddress, StableAddresses, StableHosts, StableSetting, StableState, VIP_DISTANCE};
use crate::layout::{GroupState, Layout};
use crate::names::{next_group_names, usual_slot};
use crate::refusal::Refusal;
use crate::report::Reports;

/// The lowest first port. A node needs no privileges for such a port, nor for its VIP port.
const PORT_MIN: u16 = 1_024 + VIP_DISTANCE;

/// Maximum number of named listeners, as in a node's config.
const LISTENERS_MAX: usize = 4;

impl Layout {
    /// Returns the stable address of each group that is not retired, in the order of the ports. If
    /// the cluster has fewer than `count` such groups, the groups that it would add next follow.
    pub fn stable_addresses(&self, count: usize) -> Vec<(String, StableAddress)> {
        let Some(mut stable) = self.stable.clone() else { return Vec::new() };
        let mut names = Vec::from_iter(living_groups(self).cloned());
        names.extend(next_group_names(self, count.saturating_sub(names.len())));
        place(&mut stable, names.iter());
        let mut addresses = Vec::from_iter(names.into_iter().filter_map(|name| Some((stable.of(&name)?, name))));
        addresses.sort_by_key(|(address, _)| address.port);
        addresses.into_iter().map(|(address, name)| (name, address)).collect()
    }
}

/// Gives each group that has no place its usual one, or else the lowest free one.
fn place<'a>(stable: &mut StableAddresses, groups: impl Iterator<Item = &'a String>) {
    let mut unplaced = Vec::from_iter(groups.filter(|name| !stable.positions.contains_key(*name)));
    if unplaced.is_empty() {
        return;
    }
    unplaced.sort_by_key(|name| (usual_slot(name).is_none(), name.len()));
    let mut taken: BTreeSet<u16> = stable.positions.values().copied().collect();
    for name in unplaced {
        let usual = usual_slot(name).map(|slot| slot as u16);
        if let Some(position) = usual.into_iter().chain(0..=u16::MAX).find(|position| taken.insert(*position)) {
            stable.positions.insert(name.clone(), position);
        }
    }
}

fn living_groups(layout: &Layout) -> impl Iterator<Item = &String> {
    layout.groups.iter().filter(|(_, group)| group.state != GroupState::Retired).map(|(name, _)| name)
}

/// Gives each new group its stable address.
pub(crate) fn place_groups(layout: &mut Layout) {
    if let Some(mut stable) = layout.stable.take() {
        place(&mut stable, living_groups(layout));
        layout.stable = Some(stable);
    }
}

/// Turns the stable addresses off. Each group keeps its place among them.
pub(crate) fn turn_off(layout: &mut Layout) {
    if let Some(stable) = layout.stable.take() {
        layout.kept_positions = stable.positions;
    }
}

/// Puts an operator's choice in force, or turns the stable addresses off.
pub(crate) fn set(layout: &mut Layout, reports: &Reports, setting: Option<&StableSetting>) -> Result<(), Refusal> {
    turn_off(layout);
    let Some(setting) = setting else { return Ok(()) };
    let positions = std::mem::take(&mut layout.kept_positions);
    check_setting(setting).map_err(Refusal::BadStableAddress)?;
    layout.stable = Some(StableAddresses { setting: setting.clone(), positions });
    place_groups(layout);

    let used = used_ports(layout, reports);
    for group in living_groups(layout) {
        let address = layout.stable.as_ref().and_then(|stable| stable.of(group));
        let address = address.ok_or_else(|| Refusal::NoStableAddress(group.clone()))?;
        if let Some(port) = [address.port, address.vip_port()].into_iter().find(|port| used.contains(port)) {
            return Err(Refusal::StablePortTaken { group: group.clone(), port });
        }
    }
    Ok(())
}

/// The hosts go into routes and into the configs of other programs, so they must be plain.
fn check_setting(StableSetting { hosts, port, listeners }: &StableSetting) -> Result<(), String> {
    let is_plain = |text: &str, more: &[u8], len_max: usize| {
        (1..=len_max).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric() || more.contains(&it))
    };
    let balancer = match hosts {
        StableHosts::Balancer(host) => Some(host),
        StableHosts::Floating(..) if !listeners.is_empty() => {
            return Err("only a load balancer has listeners".to_owned());
        }
        StableHosts::Floating(first, last) if first.is_ipv4() != last.is_ipv4() || first > last => {
            return Err(format!("{first}-{last} is no range of IP addresses"));
        }
        StableHosts::Floating(..) => None,
    };
    if let Some(host) = listeners.values().chain(balancer).find(|host| !is_plain(host, b".-_:[]", 249)) {
        return Err(format!("{host:.100?} is neither a host name nor an IP address"));
    }
    if listeners.len() > LISTENERS_MAX || listeners.keys().any(|name| !is_plain(name, b"-_", 32)) {
        return Err(format!("name at most {LISTENERS_MAX} listeners, as the name servers' configs do"));
    }
    if *port < PORT_MIN { Err(format!("the port must be {PORT_MIN} or higher")) } else { Ok(()) }
}

/// Returns the ports on which nodes are known to listen, now or for a further replica.
fn used_ports(layout: &Layout, reports: &Reports) -> BTreeSet<u16> {
    let port_of = |address: &String| address.rsplit_once(':')?.1.parse::<u16>().ok();
    let members = layout.groups.values().flat_map(|group| &group.members).map(|member| &member.client);
    let slots = reports.all_fresh().flat_map(|(_, report)| &report.free_slots).map(|slot| &slot.client);
    let clients = members.chain(slots).filter_map(port_of).flat_map(|port| [port, port.saturating_sub(VIP_DISTANCE)]);
    let probes = layout.nodes.values().filter_map(|node| Some(node.entrance.as_ref()?.probe_port));
    clients.chain(layout.nodes.keys().filter_map(port_of)).chain(probes).collect()
}

/// Says where a group's stable address leads, if no member can vouch for it.
fn where_it_ends(reports: &Reports, group: &str) -> Option<String> {
    let replicas = reports.all_fresh().flat_map(|(_, report)| &report.replicas).filter(|it| it.group == group);
    let (mut other, mut is_local, mut is_silent) = (None, false, false);
    for state in replicas.filter_map(|replica| replica.stable.as_ref()) {
        match state {
            StableState::Checking | StableState::Works | StableState::Pauses => return None,
            StableState::OtherGroup(name) => other = Some(format!("leads to {name}")),
            StableState::OnThisMachine => is_local = true,
            StableState::NoAnswer => is_silent = true,
            StableState::CannotListen(_) => {}
        }
    }
    other
        .or_else(|| is_local.then(|| "works only on the machine that has it".to_owned()))
        .or_else(|| is_silent.then(|| "leads to no member".to_owned()))
}

/// Returns what is wrong with the stable addresses, each with its remedy.
pub(crate) fn problems(layout: &Layout, reports: &Reports) -> Vec<String> {
    let Some(stable) = &layout.stable else { return Vec::new() };
    let program = if matches!(stable.setting.hosts, StableHosts::Balancer(_)) { "haproxy" } else { "keepalived" };
    let remedy = format!(
        "so clients get the leader's own address: run {program} with the output of `ledgermq admin stable-address \
         {program}`, or run `ledgermq admin stable-address off`"
    );
    let mut problems = BTreeSet::new();
    for group in living_groups(layout) {
        problems.extend(match stable.of(group) {
            Some(address) => where_it_ends(reports, group)
                .map(|end| format!("the stable address {address} of {group} {end}, {remedy}")),
            None => Some(Refusal::NoStableAddress(group.clone()).to_string()),
        });
    }
    for (node, report) in reports.all_fresh().map(|(address, report)| (layout.name_of(address), report)) {
        for replica in &report.replicas {
            let (group, Some(address)) = (&replica.group, stable.of(&replica.group)) else { continue };
            problems.extend(match &replica.stable {
                Some(StableState::CannotListen(reason)) => Some(format!(
                    "node {node} cannot listen on port {} for the stable address of {group} ({reason}): free that \
                     port, or choose other ports with `ledgermq admin stable-address set`",
                    address.port
                )),
                _ => None,
            });
            problems.extend(replica.uncertified_host.iter().map(|host| {
                format!("the certificate of node {node} lacks the stable host {host}: add that host to `tls.cert`")
            }));
        }
    }
    problems.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::layout::{Group, Member};

    fn layout_of(names: &[&str]) -> Layout {
        let member = Member { client: "10.0.0.1:10911".to_owned(), ..Member::default() };
        let group = Group { members: vec![member], ..Group::default() };
        Layout { groups: names.iter().map(|name| ((*name).to_owned(), group.clone())).collect(), ..Layout::default() }
    }

    fn balancer(host: &str, port: u16) -> StableSetting {
        StableSetting { hosts: StableHosts::Balancer(host.to_owned()), port, listeners: BTreeMap::new() }
    }

    fn floating(first: &str, last: &str) -> StableSetting {
        let hosts = StableHosts::Floating(first.parse().unwrap(), last.parse().unwrap());
        StableSetting { hosts, ..balancer("", 13_911) }
    }

    fn shown(layout: &Layout, count: usize) -> Vec<String> {
        layout.stable_addresses(count).iter().map(|(group, address)| format!("{group} {address}")).collect()
    }

    /// A config that was printed for future groups must fit the groups that come. No address may
    /// pass from a retired group to another.
    #[test]
    fn a_new_group_gets_the_address_that_was_foretold() {
        let mut layout = layout_of(&["aside", "broker-a", "broker-c"]);
        set(&mut layout, &Reports::default(), Some(&balancer("lb", 13_911))).unwrap();
        layout.groups.get_mut("aside").unwrap().state = GroupState::Retired;
        let foretold = shown(&layout, 4);
        assert_eq!(foretold, ["broker-a lb:13911", "broker-c lb:13931", "broker-b lb:13941", "broker-d lb:13951"]);
        for name in ["broker-b", "broker-d"] {
            layout.groups.insert(name.to_owned(), Group::default());
            place_groups(&mut layout);
        }
        assert_eq!(shown(&layout, 0), foretold);
        for setting in [None, None, Some(&balancer("lb", 13_911))] {
            set(&mut layout, &Reports::default(), setting).unwrap();
        }
        assert_eq!(shown(&layout, 0), foretold, "a restart of the balancer has changed the addresses");
    }

    #[test]
    fn floating_addresses_end_with_their_range() {
        let mut layout = layout_of(&["broker-a", "broker-b"]);
        set(&mut layout, &Reports::default(), Some(&floating("fd00::ffff", "fd00::1:0"))).unwrap();
        layout.groups.insert("broker-c".to_owned(), Group::default());
        place_groups(&mut layout);
        assert_eq!(shown(&layout, 9), ["broker-a [fd00::ffff]:13911", "broker-b [fd00::1:0]:13921"]);
        assert!(problems(&layout, &Reports::default())[0].starts_with("no stable address is left for broker-c"));
    }

    #[test]
    fn an_unusable_setting_is_refused() {
        for (setting, words) in [
            (balancer("lb", 10_901), "10911"),
            (balancer("lb", 10_913), "10911"),
            (balancer("lb", 65_535), "is left for broker-b"),
            (balancer("lb", 1), "1026 or higher"),
            (balancer("lb\n  bind :1", 13_911), "neither a host name"),
            (floating("10.0.0.9", "10.0.0.9"), "is left for broker-b"),
            (floating("10.0.0.9", "10.0.0.1"), "no range"),
            (floating("10.0.0.9", "fd00::1"), "no range"),
        ] {
            let refusal = set(&mut layout_of(&["broker-a", "broker-b"]), &Reports::default(), Some(&setting));
            assert!(refusal.clone().unwrap_err().to_string().contains(words), "{refusal:?}");
        }
    }
}
