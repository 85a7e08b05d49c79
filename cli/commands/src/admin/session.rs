//! The shared state of all admin commands that reach a running cluster, and their way to perform an
//! action.

use std::fmt::Display;

use anyhow::Result;
use ledgermq_actions::{Action, Asked, Event, Failure, Phrase, Question, Report, remedy};
use ledgermq_admin::Cluster;

use crate::terminal::{confirm, confirm_if_attended, is_attended, note, say, table};

/// The cluster's clients, and the options that apply to every command.
pub(crate) struct Session {
    pub(super) cluster: Cluster,
    /// Whether `--json` was given.
    pub(super) json: bool,
    /// Whether `--yes` was given, which skips all confirmations.
    pub(super) yes: bool,
}

impl Session {
    /// Lets a person at a terminal confirm an action. A script, or `--json`, goes on.
    pub(super) fn ask_person(&self, what: impl Display) -> Result<()> {
        if self.yes || self.json { Ok(()) } else { confirm_if_attended(what) }
    }

    /// Plans an action, puts its question, runs it and prints its report.
    pub(super) async fn perform<A: Action>(&self, action: &A) -> Result<A::Outcome> {
        let (outcome, report) = self.perform_quietly(action).await?;
        self.print(report);
        Ok(outcome)
    }

    /// Like [`Self::perform`], for a command that prints something before the report.
    pub(super) async fn perform_quietly<A: Action>(&self, action: &A) -> Result<(A::Outcome, Report)> {
        let plan = self.plan(action).await?;
        self.confirm(action, &plan).await?;
        self.run(action, plan).await
    }

    pub(super) async fn plan<A: Action>(&self, action: &A) -> Result<A::Plan> {
        Box::pin(action.plan(&self.cluster)).await.map_err(|failure| error_of(action, failure))
    }

    /// Prints the warnings of an action's question. Fails unless the question is confirmed.
    pub(super) async fn confirm<A: Action>(&self, action: &A, plan: &A::Plan) -> Result<()> {
        let question = Box::pin(action.question(&self.cluster, plan)).await;
        let Some(question) = question.map_err(|failure| error_of(action, failure))? else { return Ok(()) };
        warn(&question.warnings);
        if let Some(undo) = question.undo.clone() {
            // The undo comes before the change, so that an interrupted command has printed it too.
            note(format_args!("to undo this, run: {}", undo.line(&self.cluster.namesrvs)));
        }
        if !self.yes && !self.json && is_attended() {
            explain(&question);
        }
        match question.asked {
            Asked::Everybody => confirm(&question.what, self.yes),
            Asked::People | Asked::PeopleAndApi => self.ask_person(&question.what),
        }
    }

    /// Runs a confirmed action. After a failure, it prints the steps that were made.
    pub(super) async fn run<A: Action>(&self, action: &A, plan: A::Plan) -> Result<(A::Outcome, Report)> {
        let mut report = Report::default();
        match Box::pin(action.run(&self.cluster, plan, &mut report)).await {
            Ok(outcome) => Ok((outcome, report)),
            Err(failure) => {
                self.print(report);
                Err(error_of(action, failure))
            }
        }
    }

    pub(super) fn print(&self, report: Report) {
        for event in report.events {
            match event {
                Event::Json(json) if self.json => say(json),
                Event::Result(line) | Event::Aside(line) if !self.json => say(line),
                Event::Aside(line) => note(line),
                Event::Note(line) => note(format_args!("note: {line}")),
                Event::Warning(line) => warn(&[line]),
                Event::Json(_) | Event::Result(_) => {}
            }
        }
    }
}

pub(super) fn warn(warnings: &[Phrase]) {
    warnings.iter().for_each(|warning| note(format_args!("warning: {warning}")));
}

fn explain(Question { remarks, columns, rows, .. }: &Question) {
    if !rows.is_empty() {
        let heading = Vec::from_iter(columns.iter().map(|column| column.to_string().to_uppercase()));
        note(table(&Vec::from_iter(heading.iter().map(String::as_str)), rows));
    }
    remarks.iter().for_each(note);
}

/// Keeps the library's error in the chain, because the exit status depends on it.
pub(super) fn error_of(action: &impl Action, failure: Failure) -> anyhow::Error {
    match failure {
        Failure::Cluster(mut error) => {
            if error.is_denied() && error.with_sources().contains("has no permission to access") {
                let rights = Vec::from_iter(action.rights().iter().map(ToString::to_string));
                note(format_args!("note: this command needs {}", rights.join(" and ")));
                remedy::complete(&mut error, &action.rights());
            }
            error.into()
        }
        invalid @ Failure::Invalid(_) => invalid.into(),
    }
}
