//! What a page, an action and a download are. `routes.rs` lists them all, and serves each one to
//! browsers and under `/api/v1`. The doc comments of these types become the OpenAPI description.

use maud::Markup;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::command::Command;
use crate::failure::{Failure, Result};
use crate::link::Link;
use crate::visit::Visit;
use crate::words::{Lang, Words};

/// The entries of the menu.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Cluster,
    Topics,
    Messages,
    Groups,
    Waiting,
    Users,
    Drills,
}

/// The data of one view. It is the same in both languages.
pub(crate) trait Page: Serialize + JsonSchema + Send + Sync + Sized + 'static {
    const PATH: &'static str;
    const SECTION: Section;
    /// Whether a load asks the brokers, so that browsers should share it.
    const ASKS_BROKERS: bool = true;

    /// The fields of the page's address.
    type Query: DeserializeOwned + JsonSchema + Send;

    fn load(visit: &Visit, query: Self::Query) -> impl Future<Output = Result<Self>> + Send;

    /// Whether the browser keeps the page up to date.
    fn is_live(&self) -> bool {
        true
    }

    /// Returns a failure that the page shows beside its form, and that the API returns instead.
    fn failure(&self) -> Option<&Failure> {
        None
    }

    fn title(&self, l: Lang) -> String;

    /// `here` is the page's own address.
    fn render(&self, l: Lang, here: &Link) -> Markup;
}

/// The query of a page that has none.
#[derive(serde::Deserialize, JsonSchema)]
pub(crate) struct NoQuery {}

/// The input of one change.
pub(crate) trait Action: DeserializeOwned + JsonSchema + Send + Sync + 'static {
    const PATH: &'static str;

    /// Returns the command line that does the same.
    fn command(&self) -> Command;

    /// Returns the page that shows what the action is about.
    fn page(&self) -> Link;

    /// Changes nothing, and returns what the user must confirm. `None` needs no confirmation.
    fn question(&self, _: &Visit) -> impl Future<Output = Result<Option<Question>>> + Send {
        async { Ok(None) }
    }

    fn run(&self, visit: &Visit) -> impl Future<Output = Result<Done>> + Send;
}

/// What an action would do. Repeat the request with `?confirm=true` to carry it out.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub(crate) struct Question {
    pub(crate) text: Words,
    pub(crate) warnings: Vec<Words>,
    /// The headings of the preview's columns.
    pub(crate) columns: Vec<Words>,
    /// The rows of the preview.
    pub(crate) rows: Vec<Vec<String>>,
    /// The command line that undoes the action.
    pub(crate) undo_command: Option<String>,
    /// The label of the button that confirms.
    #[serde(skip)]
    pub(crate) verb: Words,
    /// Whether the API skips the question. Its callers were written before the question existed.
    #[serde(skip)]
    pub(crate) is_for_people: bool,
}

impl Question {
    pub(crate) fn new(text: Words, verb: Words) -> Question {
        Question { text, verb, ..Question::default() }
    }
}

/// What an action has done.
#[derive(Debug, Clone, Default, Serialize, JsonSchema)]
pub(crate) struct Done {
    pub(crate) text: Words,
    pub(crate) warnings: Vec<Words>,
    /// The command line that undoes the action.
    pub(crate) undo_command: Option<String>,
    /// The action that undoes this one.
    #[serde(skip)]
    pub(crate) undo: Option<Link>,
    /// The page to show next, instead of [`Action::page`].
    #[serde(skip)]
    pub(crate) next: Option<Link>,
}

impl From<Words> for Done {
    fn from(text: Words) -> Done {
        Done { text, ..Done::default() }
    }
}

/// The query of a file that the user saves.
pub(crate) trait Download: DeserializeOwned + JsonSchema + Send + 'static {
    const PATH: &'static str;

    /// Returns the file's name and content. No user's text may enter the name, which is a header.
    fn file(self, visit: &Visit) -> impl Future<Output = Result<(&'static str, Vec<u8>)>> + Send;
}
