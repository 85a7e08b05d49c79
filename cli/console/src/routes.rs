//! The table of all pages, actions and downloads. Each entry serves browsers at its path, serves
//! JSON below `/api/v1`, and is a part of the OpenAPI description.

mod actions;
mod call;
mod guard;
mod manual;
mod openapi;
mod pages;
mod proxy;
mod runs;
mod sign_in;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Extension, Router, middleware};

use self::call::Call;
pub(crate) use self::call::Peer;
use self::openapi::Description;
use self::runs::Runs;
use crate::failure::FailureKind;
use crate::forms::{cluster, groups, messages, settings, topics, users};
use crate::pages as views;
use crate::view::{Download, Form, Page};
use crate::visit::Shared;

/// The prefix of the JSON API.
const API: &str = "/api/v1";

const ASSETS: [(&str, &str, &str); 3] = [
    ("/assets/console.css", "text/css; charset=utf-8", include_str!("../assets/console.css")),
    ("/assets/console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("/assets/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

fn table() -> Table {
    Table { router: Router::new(), description: Description::new() }
        .page::<views::overview::Overview>()
        .page::<views::cluster::Cluster>()
        .action::<cluster::HandOver>()
        .action::<cluster::Balance>()
        .action::<cluster::RemoveNode>()
        .action::<cluster::KeepNode>()
        .page::<views::topics::Topics>()
        .page::<views::topic::Topic>()
        .action::<topics::SaveTopic>()
        .action::<topics::DeleteTopic>()
        .action::<topics::PurgeTopic>()
        .action::<messages::SendMessage>()
        .page::<views::messages::Messages>()
        .page::<views::message::Message>()
        .download::<views::message::MessageQuery>()
        .action::<messages::Resend>()
        .page::<views::groups::Groups>()
        .page::<views::group::Group>()
        .action::<groups::ResetOffsets>()
        .action::<groups::NoteLosses>()
        .action::<groups::RemoveOffsets>()
        .action::<groups::SaveGroup>()
        .action::<groups::DeleteGroup>()
        .page::<views::clients::Clients>()
        .page::<views::migration::Migration>()
        .page::<views::waiting::Waiting>()
        .page::<views::dead_letters::DeadLetters>()
        .download::<views::dead_letters::Export>()
        .action::<messages::Replay>()
        .action::<messages::Discard>()
        .page::<views::delayed::Delayed>()
        .download::<views::delayed::Export>()
        .page::<views::transactions::Transactions>()
        .download::<views::transactions::Export>()
        .action::<messages::Decide>()
        .page::<views::users::Users>()
        .page::<views::users::User>()
        .action::<users::CreateUser>()
        .action::<users::ChangeUser>()
        .action::<users::DeleteUser>()
        .action::<users::PutEntry>()
        .action::<users::RemoveEntry>()
        .page::<views::settings::Settings>()
        .action::<settings::ChangeSetting>()
        .page::<views::quotas::Quotas>()
        .action::<settings::SetQuota>()
        .action::<settings::RemoveQuota>()
        .page::<views::backups::Backups>()
        .page::<views::drills::Drills>()
        .action::<cluster::StartDrill>()
}

/// Returns the service for all requests. Each request must carry its [`Peer`].
pub(crate) fn router(shared: Arc<Shared>) -> Router {
    let Table { mut router, description } = table();
    for (path, kind, content) in ASSETS {
        router = router.route(path, get(move || async move { ([(CONTENT_TYPE, kind)], content) }));
    }
    let description: axum::body::Bytes = description.finish().to_string().into();
    router
        .route(&format!("{API}/openapi.json"), get(|| async { ([(CONTENT_TYPE, "application/json")], description) }))
        .route("/", get(home))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/sign-in", get(sign_in::form).post(sign_in::sign_in))
        .route("/sign-out", post(sign_in::sign_out))
        .route("/prefer", post(sign_in::prefer))
        .merge(manual::router())
        .fallback(not_found)
        .layer(Extension(Arc::new(Runs::default())))
        .layer(middleware::from_fn(proxy::add_prefix))
        .layer(middleware::from_fn_with_state(Arc::clone(&shared), guard::check))
        .with_state(shared)
}

/// Leads to the first page that has something to show to the visitor.
async fn home(State(shared): State<Arc<Shared>>, request: Request) -> Response {
    let call = Call::new(shared, request.into_parts().0);
    match call.visit().await {
        Ok(visit) if !visit.may_watch => Redirect::to(views::groups::Groups::PATH).into_response(),
        Err(failure) if failure.kind == FailureKind::SignedOut => call.refuse(None, &failure),
        _ => Redirect::to(views::overview::Overview::PATH).into_response(),
    }
}

async fn not_found(State(shared): State<Arc<Shared>>, request: Request) -> impl IntoResponse {
    Call::new(shared, request.into_parts().0).refuse_unknown_path()
}

struct Table {
    router: Router<Arc<Shared>>,
    description: Description,
}

impl Table {
    fn page<P: Page>(mut self) -> Table {
        self.description.page::<P>();
        self.route(P::PATH, get(pages::page::<P>))
    }

    fn action<A: Form>(mut self) -> Table {
        self.description.action::<A>();
        self.route(A::PATH, post(actions::action::<A>))
    }

    fn download<D: Download>(mut self) -> Table {
        self.description.download::<D>();
        self.route(D::PATH, get(pages::download::<D>))
    }

    fn route(self, path: &str, handler: axum::routing::MethodRouter<Arc<Shared>>) -> Table {
        Table { router: self.router.route(path, handler.clone()).route(&format!("{API}{path}"), handler), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A generator of clients fails on a reference that leads nowhere.
    #[test]
    fn the_description_is_complete() {
        let description = table().description.finish();
        let text = description.to_string();
        for reference in text.split("\"$ref\":\"#").skip(1).map(|rest| rest.split('"').next().unwrap()) {
            assert!(description.pointer(reference).is_some(), "{reference}");
        }
        for (path, methods) in description["paths"].as_object().unwrap() {
            let operation = methods.as_object().unwrap().values().next().unwrap();
            assert!(operation["description"].is_string(), "{path} has no doc comment");
        }
        let parameters = &description["paths"]["/api/v1/topic"]["get"]["parameters"];
        assert!(parameters.as_array().unwrap().iter().any(|it| it["name"] == "name" && it["required"] == true));
    }
}
