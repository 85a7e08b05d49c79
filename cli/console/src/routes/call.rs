//! One request: who has sent it, in which language, and how it is answered.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ledgermq_admin::moment;
use ledgermq_admin::rights::Standing;
use ledgermq_security::Secret;
use maud::{Markup, html};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{API, proxy};
use crate::account::{Account, Credentials};
use crate::failure::{Failure, FailureKind, Result};
use crate::frame::Frame;
use crate::link::Link;
use crate::visit::{Shared, Visit};
use crate::widgets;
use crate::words::{Lang, Words, words};

/// Limits of a request's body.
const BODY_BYTES_MAX: usize = 256 << 10;
const BODY_TIME: Duration = Duration::from_secs(10);

/// The connection of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) is_tls: bool,
}

/// Returns the text of a header, or an empty text.
pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

pub(super) async fn read_body(body: Body) -> Result<Bytes> {
    let read = tokio::time::timeout(BODY_TIME, axum::body::to_bytes(body, BODY_BYTES_MAX)).await;
    read.ok().and_then(Result::ok).ok_or_else(|| {
        Failure::invalid(words!(
            "the request is incomplete, or has more than {} KiB",
            "请求不完整，或超过了 {} KiB",
            BODY_BYTES_MAX >> 10
        ))
    })
}

/// Reads the fields of a query or of a form.
pub(super) fn typed<T: DeserializeOwned>(fields: &Link) -> Result<T> {
    serde_html_form::from_str(&fields.query()).map_err(bad_input)
}

pub(super) fn bad_input(error: impl std::fmt::Display) -> Failure {
    Failure::invalid(words!("a field is missing or wrong: {error}", "有字段缺失或不正确：{error}"))
}

pub(super) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    let body = serde_json::to_vec(body).expect("a view has only text keys");
    (status, [(CONTENT_TYPE, "application/json")], body).into_response()
}

pub(super) struct Call {
    pub(super) shared: Arc<Shared>,
    pub(super) parts: Parts,
    pub(super) l: Lang,
}

impl Call {
    pub(super) fn new(shared: Arc<Shared>, parts: Parts) -> Call {
        let mut call = Call { shared, l: Lang::English, parts };
        call.l = Lang::accepted(call.cookie("ledgermq-lang").unwrap_or(header(&call.parts.headers, "accept-language")));
        call
    }

    pub(super) fn is_api(&self) -> bool {
        self.parts.uri.path().starts_with(API)
    }

    pub(super) fn peer(&self) -> Peer {
        *self.parts.extensions.get().expect("the server adds the peer to each request")
    }

    /// Returns the address of the person or the script that has sent the request.
    pub(super) fn visitor(&self) -> IpAddr {
        proxy::visitor(self.peer().address, &self.parts.headers, &self.shared.settings.forwarded_from)
    }

    pub(super) fn query(&self, path: &'static str) -> Link {
        Link::parse(path, self.parts.uri.query().unwrap_or_default().as_bytes())
    }

    pub(super) fn cookie(&self, name: &str) -> Option<&str> {
        let all =
            self.parts.headers.get_all("cookie").iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        all.filter_map(|pair| std::str::from_utf8(pair).ok()?.trim().split_once('='))
            .find(|(it, _)| *it == name)
            .map(|it| it.1)
    }

    /// A browser sends a host's cookies to all its ports, so each port needs a name of its own.
    pub(super) fn session_cookie(&self) -> String {
        let port = header(&self.parts.headers, "host").rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        format!("ledgermq-session-{}", port.unwrap_or(0))
    }

    /// Finds out as whom the request acts.
    pub(super) async fn visit(&self) -> Result<Visit> {
        let shared = &self.shared;
        let account = match self.basic_credentials() {
            Some(credentials) => {
                let (account, is_new) = self.authenticate(credentials).await?;
                if is_new {
                    // The session lets later requests share the account's connections.
                    shared.sessions.begin(Arc::clone(&account));
                }
                Some(account)
            }
            None => self.cookie(&self.session_cookie()).and_then(|token| shared.sessions.resume(token)),
        };
        let account = account.unwrap_or_else(|| Arc::clone(&shared.nobody));
        let may_watch = match (account.standing().await?, account.user()) {
            (Standing::Open, _) => self.check_may_be_open().map(|()| true)?,
            // A certificate may give the console itself rights, which no visitor must inherit.
            (Standing::Refused, _) | (_, None) => {
                shared.sessions.end_all(&account);
                return Err(Failure::new(FailureKind::SignedOut, words!("sign in first", "请先登录")));
            }
            (standing, Some(_)) => standing == Standing::Watcher,
        };
        if may_watch {
            shared.watch.attend(&account);
        }
        Ok(Visit { shared: Arc::clone(shared), account, may_watch, previous: None })
    }

    fn check_may_be_open(&self) -> Result<()> {
        if self.shared.settings.insecure || self.shared.settings.listen.ip().is_loopback() {
            return Ok(());
        }
        Err(Failure::new(
            FailureKind::Denied,
            words!(
                "The cluster has no users, so anybody could change it here. \
                 Turn users on, or start the console on 127.0.0.1 or with --insecure.",
                "集群未启用用户，任何人都能在此更改集群。请启用用户，或在 127.0.0.1 上启动控制台，或加上 --insecure。"
            ),
        ))
    }

    fn basic_credentials(&self) -> Option<Credentials> {
        let encoded = header(&self.parts.headers, "authorization").strip_prefix("Basic ").filter(|_| self.is_api())?;
        let text = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
        text.split_once(':')
            .map(|(user, password)| Credentials { user: user.to_owned(), password: Secret::new(password) })
    }

    /// Returns the account of a user whose password is right, and whether no session has it yet.
    pub(super) async fn authenticate(&self, credentials: Credentials) -> Result<(Arc<Account>, bool)> {
        let (shared, address) = (&self.shared, self.visitor());
        let attempt = shared.throttle.admit(address, &credentials.user).await.map_err(|wait| {
            let seconds = wait.as_secs() + 1;
            Failure::new(
                FailureKind::Throttled,
                words!(
                    "Too many wrong passwords. Try again in {seconds} s.",
                    "密码错误次数过多，请在 {seconds} 秒后重试。"
                ),
            )
        })?;
        if let Some(account) = shared.sessions.account_with(&credentials) {
            attempt.take_back();
            return Ok((account, false));
        }
        let account = Account::new(&shared.settings.client, Some(credentials))?;
        let standing = account.standing().await;
        if standing == Ok(Standing::Refused) {
            tracing::warn!(%address, "a sign-in to the console has failed");
            return Err(Failure::new(
                FailureKind::SignedOut,
                words!("The user or the password is wrong.", "用户名或密码不正确。"),
            ));
        }
        // A try also counts while the cluster is down, because it has been compared with the
        // passwords of the sessions.
        let standing = standing?;
        attempt.take_back();
        if standing == Standing::Open {
            self.check_may_be_open()?;
        }
        Ok((account, true))
    }

    pub(super) fn frame<'a>(&self, visit: Option<&'a Visit>) -> Frame<'a> {
        let is_get = self.parts.method == Method::GET;
        Frame {
            l: self.l,
            theme: ["light", "dark"].into_iter().find(|theme| self.cookie("ledgermq-theme") == Some(theme)),
            here: self.parts.uri.path_and_query().filter(|_| is_get).map_or("/", |it| it.as_str()).to_owned(),
            is_admitted: visit.is_some(),
            may_watch: visit.is_some_and(|visit| visit.may_watch),
            user: visit.and_then(|visit| visit.account.user()),
            section: None,
            pulse: None,
            at_ms: None,
            is_live: false,
        }
    }

    /// Answers with a failure.
    pub(super) fn refuse(&self, visit: Option<&Visit>, failure: &Failure) -> Response {
        self.refuse_in(self.frame(visit), failure, html! {})
    }

    pub(super) fn refuse_unknown_path(&self) -> Response {
        let words = words!("the console has no such page", "控制台没有这个页面");
        self.refuse(None, &Failure::new(FailureKind::Missing, words))
    }

    /// Like [`Self::refuse`]. A page shows `more` below the failure.
    pub(super) fn refuse_in(&self, mut frame: Frame<'_>, failure: &Failure, more: Markup) -> Response {
        if self.is_api() {
            return json(failure.status(), failure);
        }
        if failure.kind == FailureKind::SignedOut {
            return Redirect::to(&Link::to("/sign-in").with("next", frame.here).to_string()).into_response();
        }
        // The page comes back by itself once the cluster does.
        frame.is_live = failure.kind == FailureKind::Unavailable && self.parts.method == Method::GET;
        frame.at_ms = Some(moment::now_ms());
        let title: Words = if self.parts.method == Method::GET {
            words!("Nothing to show", "无法显示")
        } else {
            words!("Not done", "未完成")
        };
        let page = frame
            .around(self.l.of(&title), html! { section.card #failure { (widgets::failure(self.l, failure)) (more) } });
        (failure.status(), Html(page.0)).into_response()
    }
}
