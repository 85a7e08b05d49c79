//! What an action is. Its caller plans it, puts its question, runs it, and shows its report.

use std::fmt;

use ledgermq_admin::{Cluster, Error};
use ledgermq_client::{CallError, ConfigError};
use serde_json::Value;

use crate::command::Command;
use crate::phrase::Phrase;

/// The result of an action's steps.
pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// One change of a cluster.
pub trait Action: Send + Sync + 'static {
    /// What the action has found out before it changes anything.
    type Plan: Send + Sync;
    /// What a caller needs to show more than the report.
    type Outcome: Send;

    /// Returns the command line that does the same.
    fn command(&self) -> Command;

    /// Returns the rights that suffice for all steps.
    fn rights(&self) -> Vec<Right>;

    /// Looks at the cluster, and changes nothing.
    fn plan(&self, cluster: &Cluster) -> impl Future<Output = Result<Self::Plan>> + Send;

    /// Returns what somebody must confirm first, if anything.
    fn question(&self, _: &Cluster, _: &Self::Plan) -> impl Future<Output = Result<Option<Question>>> + Send {
        async { Ok(None) }
    }

    /// Makes the change. After a failure, `report` has the steps that were made.
    fn run(
        &self,
        cluster: &Cluster,
        plan: Self::Plan,
        report: &mut Report,
    ) -> impl Future<Output = Result<Self::Outcome>> + Send;
}

/// Why an action has failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The cluster has refused the action, or has not answered.
    #[error(transparent)]
    Cluster(#[from] Error),
    /// The input is wrong.
    #[error("{0}")]
    Invalid(Phrase),
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        Failure::Cluster(error.into())
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Failure {
        Failure::Cluster(error.into())
    }
}

/// Some ACL actions on one resource. Its text is as in `Update,Get on Group:billing`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Right {
    pub(crate) actions: &'static str,
    pub(crate) resource: String,
}

impl Right {
    /// Returns a right on a topic. A retry topic has the rights of its consumer group.
    pub fn topic(actions: &'static str, name: &str) -> Right {
        match ledgermq_protocol::names::retry_topic_group(name) {
            Some(group) => Right::group(actions, group),
            None => Right { actions, resource: format!("Topic:{name}") },
        }
    }

    pub(crate) fn group(actions: &'static str, name: &str) -> Right {
        Right { actions, resource: format!("Group:{name}") }
    }

    /// Returns the rights of an administrator.
    pub fn of_administrator() -> Vec<Right> {
        vec![Right { actions: "Update,Get", resource: "Cluster:*".to_owned() }]
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.actions, self.resource)
    }
}

/// The callers that must confirm an action. A program that was written before a question must not
/// meet it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Asked {
    /// A person, at a terminal or in a browser.
    People,
    /// Also a client of the JSON API, which must send `confirm=true`.
    PeopleAndApi,
    /// Also a script, which must give `--yes`.
    Everybody,
}

/// What an action would do.
#[derive(Debug, Clone)]
pub struct Question {
    /// The callers that must answer.
    pub asked: Asked,
    /// The change, as an order such as "delete topic Orders".
    pub what: Phrase,
    /// The label of the button that confirms.
    pub verb: Phrase,
    /// What is at stake. A script prints these too.
    pub warnings: Vec<Phrase>,
    /// Explanations for a person who is asked.
    pub remarks: Vec<Phrase>,
    /// The headings of a preview.
    pub columns: Vec<Phrase>,
    /// The rows of that preview.
    pub rows: Vec<Vec<String>>,
    /// The command that would undo the change.
    pub undo: Option<Command>,
}

impl Question {
    /// Creates a question without warnings and without a preview.
    pub fn new(asked: Asked, what: Phrase, verb: Phrase) -> Question {
        let (warnings, remarks, columns, rows) = Default::default();
        Question { asked, what, verb, warnings, remarks, columns, rows, undo: None }
    }
}

/// One thing that an action has to tell.
#[derive(Debug, Clone)]
pub enum Event {
    /// A result for people. With `--json`, [`Event::Json`] takes its place.
    Result(Phrase),
    /// A result for `--json`.
    Json(Value),
    /// A result that the JSON lacks, so that `--json` prints it to standard error.
    Aside(Phrase),
    /// Something that is harmless, but worth knowing.
    Note(Phrase),
    /// Something that needs attention.
    Warning(Phrase),
}

/// What an action has done.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The events in their order.
    pub events: Vec<Event>,
    /// The command that undoes the change.
    pub undo: Option<Command>,
}

impl Report {
    /// Adds a result for people.
    pub fn say(&mut self, result: Phrase) {
        self.events.push(Event::Result(result));
    }

    /// Adds a result in both its forms.
    pub(crate) fn result(&mut self, result: Phrase, json: Value) {
        self.events.extend([Event::Result(result), Event::Json(json)]);
    }

    pub(crate) fn note(&mut self, note: Phrase) {
        self.events.push(Event::Note(note));
    }

    pub(crate) fn warn(&mut self, warnings: impl IntoIterator<Item = Phrase>) {
        self.events.extend(warnings.into_iter().map(Event::Warning));
    }
}
