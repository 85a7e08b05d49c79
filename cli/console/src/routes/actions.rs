//! Serves an action: asks its question, carries it out, and shows its result.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};
use ledgermq_actions::{Action, Asked, Report, Right, remedy};
use maud::html;
use schemars::JsonSchema;
use serde::Serialize;

use super::call::{Call, bad_input, json, read_body, typed};
use super::runs::{Order, Run, Runs, new_token};
use crate::account::for_visitor;
use crate::failure::{Failure, FailureKind, Result};
use crate::link::Link;
use crate::view::{Done, Form, Question};
use crate::visit::{Shared, Visit};
use crate::words::{Words, words};
use crate::{frame, widgets};

/// The result of an action, or its question if the request did not confirm it.
#[derive(Serialize, JsonSchema)]
pub(super) struct Answer {
    /// The command line that does the same.
    command: String,
    /// The rights that suffice for the action, such as `Update,Get on Group:billing`.
    rights: Vec<String>,
    question: Option<Question>,
    done: Option<Done>,
}

/// A form with its action.
struct Filled<F: Form> {
    form: F,
    action: F::Action,
    /// The form's fields, as a browser has sent them.
    fields: Link,
}

/// Why an action may run.
#[derive(Clone, Copy)]
enum Consent {
    /// The request has confirmed it.
    Given,
    /// Its plan had no question for this kind of client.
    Unasked { is_api: bool },
}

/// What becomes of a request.
enum Step {
    /// The question, and the fields that confirm it.
    Ask(Question, Link),
    Await(Run),
}

pub(super) async fn action<F: Form>(
    State(shared): State<Arc<Shared>>,
    Extension(runs): Extension<Arc<Runs>>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    let call = Call::new(shared, parts);
    let visit = match call.visit().await {
        Ok(visit) => visit,
        Err(failure) => return call.refuse(None, &failure),
    };
    let ((form, fields), body) = match read_body(body).await.and_then(|body| Ok((read::<F>(&call, &body)?, body))) {
        Ok(read) => read,
        Err(failure) => return call.refuse(Some(&visit), &failure),
    };
    let (l, back) = (call.l, form.page());
    let frame = frame::Frame { here: back.to_string(), ..call.frame(Some(&visit)) };
    let way_back = html! { p { a.button href=(back) { (l.t("Back", "返回")) } } };
    let action = match form.action(&visit) {
        Ok(action) => action,
        Err(failure) => return call.refuse_in(frame, &failure, way_back),
    };
    let command = action.command().line(&visit.writer().namesrvs);
    let needed = action.rights();
    let rights = Vec::from_iter(needed.iter().map(ToString::to_string));
    let token = call.query(F::PATH).get("token").to_owned();
    let order = Order {
        user: visit.account.user().map(str::to_owned),
        command: command.clone(),
        fingerprint: (!token.is_empty()).then(|| runs.fingerprint((token, F::PATH, body))),
    };
    let outcome = match Box::pin(next_step(Filled { form, action, fields }, order, &call, &visit, &runs)).await {
        Ok(Step::Await(mut run)) => run.result().await.map(|done| (done, run.id)),
        Ok(Step::Ask(question, _)) if call.is_api() => {
            return json(StatusCode::OK, &Answer { command, rights, question: Some(question), done: None });
        }
        Ok(Step::Ask(question, fields)) => {
            let content = frame::question(l, &question, &command, (&fields, &new_token()), &back);
            return Html(frame.around(l.t("Please confirm", "请确认"), content).0).into_response();
        }
        Err(failure) => Err(failure),
    };
    match outcome {
        Ok((done, _)) if call.is_api() => {
            json(StatusCode::OK, &Answer { command, rights, question: None, done: Some(done) })
        }
        Ok((done, id)) => Redirect::to(&done.next.with("done", id).to_string()).into_response(),
        Err(failure) => {
            let more = html! { (widgets::command(l, &command)) (way_back) };
            call.refuse_in(frame, &with_rights(failure, &needed), more)
        }
    }
}

/// A broker names only the first right that is missing, so a refusal also gets all that suffice.
fn with_rights(failure: Failure, needed: &[Right]) -> Failure {
    if failure.kind != FailureKind::Denied {
        return failure;
    }
    let Words { english, chinese } = &failure.reason;
    let rights = Vec::from_iter(needed.iter().map(ToString::to_string)).join(", ");
    let mut reason = [format!("This action needs {rights}.\n{english}"), format!("此操作需要：{rights}。\n{chinese}")];
    reason.iter_mut().for_each(|text| remedy::complete_text(text, needed));
    Failure::new(FailureKind::Denied, reason.into())
}

/// Returns the form, and its fields.
fn read<F: Form>(call: &Call, body: &[u8]) -> Result<(F, Link)> {
    if call.is_api() {
        return Ok((serde_json::from_slice(body).map_err(bad_input)?, Link::to(F::PATH)));
    }
    let fields = Link::parse(F::PATH, body);
    Ok((typed(&fields)?, fields))
}

async fn next_step<F: Form>(filled: Filled<F>, order: Order, call: &Call, visit: &Visit, runs: &Runs) -> Result<Step> {
    // The first run may have changed what the question is about.
    if let Some(run) = runs.earlier(&order) {
        return Ok(Step::Await(run));
    }
    let is_confirmed = call.query(F::PATH).get("confirm") == "true";
    if !is_confirmed {
        let asked = Box::pin(ask(&filled, call, visit)).await;
        // An equal request may have run while this one was planned.
        if let Some(run) = runs.earlier(&order) {
            return Ok(Step::Await(run));
        }
        if let Some(step) = asked? {
            return Ok(step);
        }
    }
    let consent = if is_confirmed { Consent::Given } else { Consent::Unasked { is_api: call.is_api() } };
    Ok(Step::Await(runs.start(order, carry_out(filled, consent, visit.clone(), call.visitor())).await))
}

fn is_put(question: &ledgermq_actions::Question, is_api: bool) -> bool {
    !(question.asked == Asked::People && is_api)
}

async fn ask<F: Form>(Filled { form, action, fields }: &Filled<F>, call: &Call, visit: &Visit) -> Result<Option<Step>> {
    let cluster = visit.writer();
    let plan = action.plan(cluster).await?;
    let question = action.question(cluster, &plan).await?.filter(|it| is_put(it, call.is_api()));
    let Some(mut question) = question.map(|it| Question::of(it, &cluster.namesrvs)) else { return Ok(None) };
    question.warnings.extend(own_warnings(form, visit).await);
    Ok(Some(Step::Ask(question, form.settled(fields.clone(), &plan))))
}

/// Returns what only the console knows about an action.
async fn own_warnings<F: Form>(form: &F, visit: &Visit) -> Vec<Words> {
    [form.readings(), if F::NEEDS_ALL_RAFT_GROUPS { visit.left_out().await } else { Vec::new() }].concat()
}

async fn carry_out<F: Form>(filled: Filled<F>, consent: Consent, visit: Visit, address: IpAddr) -> Result<Done> {
    let (result, shared) = (for_visitor(address, Box::pin(run(&filled, consent, &visit))).await, &visit.shared);
    let is_done = result.is_ok();
    tracing::info!(user = ?visit.account.user(), %address, action = F::PATH, is_done, "console action");
    // A user without the right must not be able to make everybody's pages load again.
    if !result.as_ref().is_err_and(|failure| matches!(failure.kind, FailureKind::Denied | FailureKind::Invalid)) {
        shared.memo.outdate();
        shared.watch.look_again();
        if F::PATH.starts_with("/user/") {
            shared.sessions.doubt_all();
        }
    }
    result
}

async fn run<F: Form>(Filled { form, action, .. }: &Filled<F>, consent: Consent, visit: &Visit) -> Result<Done> {
    let (cluster, mut report) = (visit.writer(), Report::default());
    let plan = action.plan(cluster).await?;
    // This plan is newer than the one that had no question, and may have something at stake.
    if let Consent::Unasked { is_api } = consent
        && action.question(cluster, &plan).await?.is_some_and(|it| is_put(&it, is_api))
    {
        return Err(Failure::invalid(words!(
            "the cluster has changed meanwhile, so nothing was done: try again",
            "集群在此期间已有变化，因此未执行任何操作：请重试"
        )));
    }
    let outcome = action.run(cluster, plan, &mut report).await;
    let mut done = Done::of(report, &cluster.namesrvs);
    let outcome = outcome.map_err(|failure| after_steps(&done, failure.into()))?;
    (done.next, done.undo) = (form.next(&outcome), form.undo(&outcome));
    done.warnings.extend(own_warnings(form, visit).await);
    Ok(done)
}

/// Puts the steps that an action has made before the reason why it has failed.
fn after_steps(done: &Done, mut failure: Failure) -> Failure {
    for step in [&done.text].into_iter().chain(&done.warnings).filter(|step| !step.english.is_empty()).rev() {
        let Words { english, chinese } = &failure.reason;
        let reason = [format!("{}\n{english}", step.english), format!("{}\n{chinese}", step.chinese)];
        failure = Failure { since_ms: failure.since_ms, ..Failure::new(failure.kind, reason.into()) };
    }
    failure
}
