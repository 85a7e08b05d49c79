//! Serves an action: asks its question, carries it out, and shows its result.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use ledgermq_security::secret;
use maud::html;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Semaphore;

use super::call::{Call, bad_input, json, read_body, typed};
use crate::failure::{Failure, FailureKind, Result};
use crate::link::Link;
use crate::view::{Action, Done, Question};
use crate::visit::{Shared, Visit};
use crate::words::Words;
use crate::{frame, widgets};

/// Number of results that are kept for the pages that show them.
const RESULTS_MAX: usize = 64;

/// Number of actions that run at a time.
const RUNNING_MAX: usize = 16;

/// The result of an action, or its question if the request did not confirm it.
#[derive(Serialize, JsonSchema)]
pub(super) struct Answer {
    /// The command line that does the same.
    command: String,
    question: Option<Question>,
    done: Option<Done>,
}

/// The results of the last actions. A browser fetches its result with the next page, so that a
/// reload does not repeat the action.
pub(super) struct Results {
    /// For each result: its random id, the id of its account, the result and its command.
    kept: Mutex<VecDeque<(String, u64, Done, String)>>,
    running: Arc<Semaphore>,
}

impl Default for Results {
    fn default() -> Self {
        Results { kept: Mutex::default(), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl Results {
    fn add(&self, visit: &Visit, done: Done, command: String) -> String {
        let (mut kept, id) = (self.kept.lock(), secret::draw().expose()[..8].to_owned());
        kept.push_front((id.clone(), visit.account.id, done, command));
        kept.truncate(RESULTS_MAX);
        id
    }

    pub(super) fn get(&self, visit: &Visit, id: &str) -> Option<(Done, String)> {
        let kept = self.kept.lock();
        let found = kept.iter().find(|(own, account, ..)| own == id && *account == visit.account.id);
        found.map(|(.., done, command)| (done.clone(), command.clone()))
    }
}

pub(super) async fn action<A: Action>(
    State(shared): State<Arc<Shared>>,
    Extension(results): Extension<Arc<Results>>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let call = Call::new(shared, parts);
    let visit = match call.visit().await {
        Ok(visit) => visit,
        Err(failure) => return call.refuse(None, &failure),
    };
    let (action, fields) = match read::<A>(&call, body).await {
        Ok(read) => read,
        Err(failure) => return call.refuse(Some(&visit), &failure),
    };
    let (l, back, command) = (call.l, action.page(), action.command().line(&visit.writer().namesrvs));
    let frame = frame::Frame { here: back.to_string(), ..call.frame(Some(&visit)) };
    let is_confirmed = call.query(A::PATH).get("confirm") == "true";
    let question = if is_confirmed { Ok(None) } else { Box::pin(action.question(&visit)).await };
    let is_skipped = |question: &Question| question.is_for_people && call.is_api();
    let outcome = match question.map(|question| question.filter(|question| !is_skipped(question))) {
        Ok(None) => carry_out(action, visit.clone(), &results).await,
        Ok(question) if call.is_api() => return json(StatusCode::OK, &Answer { command, question, done: None }),
        Ok(Some(question)) => {
            let content = frame::question(l, &question, &command, &fields, &back);
            return Html(frame.around(l.t("Please confirm", "请确认"), content).0).into_response();
        }
        Err(failure) => Err(failure),
    };
    match outcome {
        Ok(done) if call.is_api() => json(StatusCode::OK, &Answer { command, question: None, done: Some(done) }),
        Ok(done) => {
            let next = done.next.clone().unwrap_or(back);
            Redirect::to(&next.with("done", results.add(&visit, done, command)).to_string()).into_response()
        }
        Err(failure) => {
            // With an invalid input, such as no chosen message, the command could do far more.
            let command = html! { @if failure.kind != FailureKind::Invalid { (widgets::command(l, &command)) } };
            call.refuse_in(frame, &failure, html! { (command) p { a.button href=(back) { (l.t("Back", "返回")) } } })
        }
    }
}

/// Returns the action, and the fields of its form.
async fn read<A: Action>(call: &Call, body: Body) -> Result<(A, Link)> {
    let body = read_body(body).await?;
    if call.is_api() {
        return Ok((serde_json::from_slice(&body).map_err(bad_input)?, Link::to(A::PATH)));
    }
    let fields = Link::parse(A::PATH, &body);
    Ok((typed(&fields)?, fields))
}

/// Runs the action as a task, so that a browser that leaves does not stop it halfway.
async fn carry_out<A: Action>(action: A, visit: Visit, results: &Results) -> Result<Done> {
    let turn = Arc::clone(&results.running).acquire_owned().await;
    let task = tokio::spawn(async move {
        let (result, shared) = (Box::pin(action.run(&visit)).await, &visit.shared);
        tracing::info!(user = ?visit.account.user(), action = A::PATH, is_done = result.is_ok(), "console action");
        // A user without the right must not be able to make everybody's pages load again.
        if !result.as_ref().is_err_and(|failure| matches!(failure.kind, FailureKind::Denied | FailureKind::Invalid)) {
            shared.memo.outdate();
            shared.watch.look_again();
            if A::PATH.starts_with("/user/") {
                shared.sessions.doubt_all();
            }
        }
        drop(turn);
        result
    });
    task.await.unwrap_or_else(|error| Err(Failure::new(FailureKind::InDoubt, Words::untranslated(error))))
}
