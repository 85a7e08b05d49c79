//! Chooses the shape of a [`Cluster`]. The default is what users run: three seeds, three Raft
//! groups and users. Each method that leaves this shape takes the test's reason.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::{Cluster, NODES, Variables, report};
use crate::{alone, program};

/// Number of Raft groups in the usual shape.
const GROUPS: u64 = 3;

/// The options of `ledgermq dev` that decide the shape.
const SHAPE_OPTIONS: [&str; 4] = ["--nodes", "--groups", "--balance", "--secure"];

/// Default segment size of test clusters. Each replica zero-fills some segments at startup, and
/// large ones would delay the fsyncs of other tests.
const SMALL_SEGMENTS: [&str; 2] = ["--segment-mib", "4"];

/// The description of a cluster that has not started yet.
#[must_use]
pub struct Builder<'a> {
    node_count: u64,
    group_count: u64,
    is_seeded: bool,
    has_users: bool,
    reasons: Vec<&'static str>,
    options: Vec<String>,
    /// Whether `options` may decide the shape, without a reason.
    is_legacy: bool,
    is_alone: bool,
    program: Option<PathBuf>,
    variables: Box<dyn Fn(u16) -> Variables + 'a>,
}

impl Cluster {
    /// Starts the usual cluster in a new folder. Other tests may run clusters at the same time.
    pub fn start() -> Result<Cluster> {
        Cluster::builder().start()
    }

    /// Describes the usual cluster.
    pub fn builder<'a>() -> Builder<'a> {
        Builder {
            node_count: NODES,
            group_count: GROUPS,
            is_seeded: true,
            has_users: true,
            reasons: Vec::new(),
            options: Vec::new(),
            is_legacy: false,
            is_alone: false,
            program: None,
            variables: Box::new(|_| Vec::new()),
        }
    }

    /// Describes a cluster that users do not run: listed configs, one Raft group and no users,
    /// unless these options of `ledgermq dev` say otherwise.
    ///
    /// The callers assume this shape without a reason. Each of them must move to
    /// [`Cluster::builder`], or give way to the random test. A new test must not call this.
    pub fn legacy<'a>(options: &[&str]) -> Builder<'a> {
        let shape = Builder { group_count: 1, is_seeded: false, has_users: false, ..Cluster::builder() };
        Builder { is_legacy: true, ..shape }.options(options)
    }
}

impl<'a> Builder<'a> {
    /// Chooses another number of nodes.
    pub fn nodes(self, node_count: u64, reason: &'static str) -> Self {
        Builder { node_count, ..self }.because(reason)
    }

    /// Chooses another number of Raft groups.
    pub fn groups(self, group_count: u64, reason: &'static str) -> Self {
        Builder { group_count, ..self }.because(reason)
    }

    /// Gives the nodes configs that list their groups, in place of seeds. No replica then moves by
    /// itself.
    pub fn listed(self, reason: &'static str) -> Self {
        Builder { is_seeded: false, ..self }.because(reason)
    }

    /// Turns the access control off.
    pub fn without_users(self, reason: &'static str) -> Self {
        Builder { has_users: false, ..self }.because(reason)
    }

    fn because(mut self, reason: &'static str) -> Self {
        assert!(!reason.is_empty(), "a cluster of another shape needs a reason");
        self.reasons.push(reason);
        self
    }

    /// Adds options of `ledgermq dev`. The start fails if one of them decides the shape.
    pub fn options(mut self, options: &[&str]) -> Self {
        self.options.extend(options.iter().map(|option| (*option).to_owned()));
        self
    }

    /// Gives all servers further environment variables. `variables` gets the cluster's base port.
    pub fn variables(self, variables: impl Fn(u16) -> Variables + 'a) -> Self {
        Builder { variables: Box::new(variables), ..self }
    }

    /// Chooses another `ledgermq` executable, such as an earlier release.
    pub fn program(self, ledgermq: &Path) -> Self {
        Builder { program: Some(ledgermq.to_owned()), ..self }
    }

    /// Makes [`Builder::start`] wait until no other test runs a cluster. For tests that measure
    /// time.
    pub fn alone(self) -> Self {
        Builder { is_alone: true, ..self }
    }

    /// Starts the cluster in a new folder.
    pub fn start(self) -> Result<Cluster> {
        let turn = if self.is_alone { alone::hold()? } else { alone::share()? };
        let folder = tempfile::Builder::new().prefix("ledgermq-test-").tempdir()?;
        let mut cluster = self.start_in(folder.path())?;
        cluster._folder = Some(folder);
        cluster._alone = Some(turn);
        Ok(cluster)
    }

    /// Starts the cluster in `dir`. The caller must hold an [`Alone`](alone::Alone) lock.
    pub fn start_in(self, dir: &Path) -> Result<Cluster> {
        let options = self.dev_options()?;
        for reason in &self.reasons {
            report(&format!("this cluster has an unusual shape: {reason}"));
        }
        let ledgermq = self.program.map_or_else(program::ledgermq, Ok)?;
        Cluster::spawn(&ledgermq, dir, &Vec::from_iter(options.iter().map(String::as_str)), &self.variables)
    }

    fn dev_options(&self) -> Result<Vec<String>> {
        let is_given = |name: &str| self.options.iter().any(|option| option.split('=').next() == Some(name));
        for name in SHAPE_OPTIONS {
            ensure!(self.is_legacy || !is_given(name), "{name} decides the shape: call the method that takes a reason");
        }
        let mut options = self.options.clone();
        for (name, count) in [("--nodes", self.node_count), ("--groups", self.group_count)] {
            if !is_given(name) {
                options.extend([name.to_owned(), count.to_string()]);
            }
        }
        if !is_given(SMALL_SEGMENTS[0]) {
            options.extend(SMALL_SEGMENTS.map(str::to_owned));
        }
        options.extend(self.is_seeded.then(|| "--balance".to_owned()));
        options.extend(self.has_users.then(|| "--secure".to_owned()));
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reason_changes_the_usual_shape() {
        let line = |builder: Builder<'_>| builder.dev_options().map(|options| options.join(" "));
        assert_eq!(line(Cluster::builder()).unwrap(), "--nodes 3 --groups 3 --segment-mib 4 --balance --secure");
        let other = Cluster::builder().groups(1, "a").listed("b").without_users("c");
        assert_eq!(line(other).unwrap(), "--nodes 3 --groups 1 --segment-mib 4");
        for options in [&["--groups", "1"][..], &["--nodes=1"]] {
            assert!(line(Cluster::builder().options(options)).is_err());
        }
    }
}
