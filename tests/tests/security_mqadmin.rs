//! Runs each of `mqadmin`'s commands for users and rights, and checks what it prints. Also checks
//! the rights of the requests that RocketMQ 5.5.1 adds.

use anyhow::{Result, ensure};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, GROUP};
use ledgermq_tests::mqadmin::Mqadmin;
use ledgermq_tests::replicas;
use ledgermq_tests::user::User;

const USER_HEADING: &str = "#UserName #Password #UserType #UserStatus";
const ACL_HEADING: &str = "#Subject #PolicyType #Resource #Actions #SourceIp #Decision";

/// `mqadmin`, with the addresses of all members of its cluster.
struct Operator {
    mqadmin: Mqadmin,
    members: Vec<String>,
    dir: tempfile::TempDir,
}

impl Operator {
    fn start(cluster: &Cluster) -> Result<Operator> {
        let dir = tempfile::tempdir()?;
        let members = cluster.nodes()?.into_iter().flat_map(|node| node.groups.into_values()).collect();
        Ok(Operator { mqadmin: Mqadmin::start(cluster.namesrv(), dir.path())?, members, dir })
    }

    /// Runs a command, and returns its lines with single spaces between the words.
    fn lines(&mut self, command: &str) -> Result<Vec<String>> {
        let printed = self.mqadmin.print(&Vec::from_iter(command.split(' ')))?;
        let lines = printed.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        Ok(lines.filter(|line| !line.is_empty()).collect())
    }

    /// Checks that a command prints exactly these lines, in any order.
    fn expect(&mut self, command: &str, lines: &[impl AsRef<str>]) -> Result<()> {
        let (mut printed, mut expected) = (self.lines(command)?, Vec::from_iter(lines.iter().map(AsRef::as_ref)));
        printed.sort_unstable();
        expected.sort_unstable();
        ensure!(printed == expected, "mqadmin {command} printed {printed:#?}, not {expected:#?}");
        Ok(())
    }

    /// Makes a change for the whole cluster. `mqadmin` sends it to every member, and stops at the
    /// first error.
    fn change(&mut self, command: &str, what: &str) -> Result<()> {
        let lines = Vec::from_iter(self.members.iter().map(|member| format!("{what} to {member} success.")));
        self.expect(&format!("{command} -c DefaultCluster"), &lines)
    }

    /// Checks that a command is refused with the code NO_PERMISSION and this remark.
    fn expect_refusal(&mut self, command: &str, remark: &str) -> Result<()> {
        let (printed, words) = (self.lines(command)?, format!("CODE: 16 DESC: {remark}"));
        ensure!(printed.iter().any(|line| line.contains(&words)), "mqadmin {command} printed {printed:#?}");
        Ok(())
    }
}

/// Checks that each `mqadmin` command for users and rights prints the same as against RocketMQ,
/// because scripts parse that output.
pub(crate) fn every_command_prints_what_rocketmq_prints(cluster: &Cluster) -> Result<()> {
    let mut operator = Operator::start(cluster)?;
    let (one, other) = (operator.members[0].clone(), operator.members[1].clone());

    operator.change("createUser -u shop -p first-secret", "create user")?;
    operator.expect_refusal(&format!("createUser -u shop -p another-secret -b {one}"), "The user is existed")?;
    operator.change("updateUser -u shop -p second-secret", "update user")?;
    let shop = [USER_HEADING, "shop second-secret Normal enable"];
    operator.expect("getUser -u shop -c DefaultCluster", &shop)?;
    operator.expect(&format!("listUser -f sho -b {other}"), &shop)?;
    operator.expect(&format!("getUser -u nobody -b {one}"), &[""; 0])?;
    let copied = format!("copy user of shop from {one} to {other} success.");
    operator.expect(&format!("copyUser -u shop -f {one} -t {other}"), &[copied])?;

    operator.change("createAcl -s User:shop -r Topic:shop*,Group:shop -a Pub,Sub -d Allow", "create acl")?;
    operator.change("updateAcl -s User:shop -r Group:shop -a Sub -d Deny -i 10.0.0.0/8", "update acl")?;
    let topics = "User:shop Custom Topic:shop* [Pub, Sub] null Allow";
    let group = "User:shop Custom Group:shop [Sub] [10.0.0.0/8] Deny";
    operator.expect(&format!("getAcl -s User:shop -b {one}"), &[ACL_HEADING, topics, group])?;
    let copied = format!("copy acl of User:shop from {one} to {other} success.");
    operator.expect(&format!("copyAcl -s User:shop -f {one} -t {other}"), &[copied])?;
    operator.change("deleteAcl -s User:shop -r Group:shop", "delete acl")?;
    operator.expect(&format!("listAcl -s shop -b {other}"), &[ACL_HEADING, topics])?;

    a_normal_user_manages_nothing(cluster, &mut operator)?;

    operator.change("updateUser -u shop -s disable", "update user")?;
    operator.expect(&format!("getUser -u shop -b {other}"), &[USER_HEADING, "shop second-secret Normal disable"])?;
    operator.change("deleteAcl -s User:shop", "delete acl")?;
    operator.expect(&format!("getAcl -s User:shop -b {one}"), &[""; 0])?;
    operator.change("deleteUser -u shop", "delete user")?;
    operator.expect(&format!("listUser -f sho -b {one}"), &[""; 0])
}

fn a_normal_user_manages_nothing(cluster: &Cluster, operator: &mut Operator) -> Result<()> {
    let leader = cluster.await_leading(GROUP)?;
    operator.mqadmin.sign_as(&User::new("shop", "second-secret"))?;
    for command in ["listUser", "createAcl -s User:shop -r * -a All -d Allow", "getBrokerConfig", "deleteUser -u admin"]
    {
        let printed = operator.lines(&format!("{command} -b {leader}"))?;
        let is_refused = printed.iter().any(|line| line.contains("User:shop has no permission to access Cluster:"));
        ensure!(is_refused, "{BROKEN_PROMISE}: mqadmin {command} printed {printed:#?}");
    }
    operator.mqadmin.sign_as(&User::new("shop", "first-secret"))?;
    operator.expect_refusal(&format!("listUser -b {leader}"), "check signature failed.")?;
    operator.mqadmin.sign_as(&User::read(&cluster.credentials())?)
}

/// RocketMQ's own library must delete lists of topics and groups, but only with a right on every
/// name. A list must reach only the Raft group that it is sent to.
#[test]
fn lists_are_deleted_only_with_a_right_on_every_name() {
    let cluster = Cluster::start().unwrap();
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)]).unwrap();
    let (mut operator, tenant) = (Operator::start(&cluster).unwrap(), User::named("tenant"));
    let admin = User::read(&cluster.credentials()).unwrap();
    cluster.create_user(&tenant).unwrap();
    cluster.allow(&tenant, "Delete", &["Topic:own*", "Group:own*"]).unwrap();
    let [here, elsewhere] = [GROUP, "broker-b"].map(|broker| cluster.await_leading(broker).unwrap());
    let names = ["own-1", "own-2", "foreign"];
    for (create, delete, kind, table) in
        [("updateTopic -t", "@deleteTopics", "Topic", "-t"), ("updateSubGroup -g", "@deleteGroups", "Group", "-g")]
    {
        let existing = |operator: &mut Operator, broker: &str| {
            operator.mqadmin.sign_as(&admin).unwrap();
            let folder = operator.dir.path().display().to_string();
            operator.mqadmin.run(&["exportMetadata", "-b", broker, "-f", &folder, table]).unwrap();
            let file = if kind == "Topic" { "topic.json" } else { "subscriptionGroup.json" };
            let exported = std::fs::read_to_string(operator.dir.path().join(file)).unwrap();
            operator.mqadmin.sign_as(&tenant).unwrap();
            names.map(|name| exported.contains(&format!("\"{name}\"")))
        };
        operator.mqadmin.sign_as(&admin).unwrap();
        for (name, broker) in names.into_iter().map(|name| (name, &here)).chain([("own-1", &elsewhere)]) {
            operator.lines(&format!("{create} {name} -b {broker}")).unwrap();
        }
        operator.mqadmin.sign_as(&tenant).unwrap();
        let printed = operator.lines(&format!("{delete} {here} own-1 foreign")).unwrap().join("\n");
        assert!(printed.contains(&format!("no permission to access {kind}:foreign")), "{printed}");
        assert_eq!(existing(&mut operator, &here), [true; 3], "{BROKEN_PROMISE}: a refused list has deleted");
        operator.expect(&format!("{delete} {here} own-1 own-2"), &[""; 0]).unwrap();
        assert_eq!(existing(&mut operator, &here), [false, false, true]);
        assert_eq!(existing(&mut operator, &elsewhere), [true, false, false]);
    }
    let printed = operator.lines(&format!("getBrokerLiteInfo -b {here}")).unwrap().join("\n");
    assert!(printed.contains("there are no lite topics"), "{printed}");
}

/// `mqadmin` sends each change of users or rights to every broker, so the Raft group in charge of
/// access changes gets it many times, mostly forwarded. That must work, and a change must survive
/// the death of the leader that acknowledged it.
#[test]
#[ignore = "release: repeats a test with more groups"]
fn mqadmin_manages_the_users_of_three_groups_across_a_failover() {
    let mut cluster = Cluster::legacy(&["--groups", "3", "--secure"]).start().unwrap();
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)]).unwrap();
    every_command_prints_what_rocketmq_prints(&cluster).unwrap();

    let (mut operator, leader) = (Operator::start(&cluster).unwrap(), cluster.await_leader(None).unwrap());
    let created = format!("create user to {} success.", leader.address());
    operator.expect(&format!("createUser -u late -p late-secret -b {}", leader.address()), &[created]).unwrap();
    cluster.kill(leader.id).unwrap();
    cluster.await_leader(Some(leader.id)).unwrap();
    for broker in cluster.brokers().unwrap() {
        let command = format!("getUser -u late -b {}", cluster.await_leading(&broker).unwrap());
        operator.expect(&command, &[USER_HEADING, "late late-secret Normal enable"]).unwrap();
    }
    cluster.restart(leader.id).unwrap();
    replicas::judge(&mut cluster).unwrap();
}
