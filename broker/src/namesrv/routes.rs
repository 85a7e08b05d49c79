//! Queries the name servers for a topic's queues on all brokers, because a broker knows only its
//! own.
//!
//! Broker-side rebalancing ([`crate::handler::pop::assignment`]) queries a route every 20 s per
//! consumer and topic. Topic creation queries one too ([`crate::handler`]'s `one_group`). Nodes
//! also use their connections to the name servers to find the other nodes with which they share the
//! access table.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::route::RouteInfo;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{ClusterInfo, TopicRouteData};
use ledgermq_security::tls::Dialer;
use tokio::sync::Mutex;

use super::session::Session;

/// Timeout for querying one name server, including the wait behind other queries. It is short
/// because the client that waits for the route times out after 3 s.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(700);

/// A client for route queries to all configured name servers.
pub struct Routes {
    namesrvs: Vec<NameServer>,
    /// Index of the name server that responded last. It is tried first.
    last: AtomicUsize,
}

/// One name server, with a reusable connection.
pub struct NameServer {
    address: String,
    dialer: Dialer,
    /// The connection to the name server, if open. The lock allows one query at a time.
    session: Mutex<Option<Session>>,
}

/// The result of a route query.
#[derive(Debug, Clone, PartialEq)]
pub enum Route {
    /// The topic's route.
    Found(TopicRouteData),
    /// The topic does not exist.
    NoTopic,
    /// The topic's route is unknown, because no name server responded.
    Unknown,
    /// This broker has no name server configured.
    NoNameServer,
}

impl Routes {
    /// Creates a client for the name servers at these addresses.
    pub fn new(addresses: Vec<String>, dialer: &Dialer) -> Self {
        let namesrvs = addresses.into_iter().map(|address| NameServer::new(address, dialer.clone())).collect();
        Self { namesrvs, last: AtomicUsize::new(0) }
    }

    /// Returns the name servers, so that each can be queried separately.
    pub fn namesrvs(&self) -> &[NameServer] {
        &self.namesrvs
    }

    /// Queries the name servers in turn for a topic's route, until one responds.
    pub async fn of(&self, topic: &str) -> Route {
        if self.namesrvs.is_empty() {
            return Route::NoNameServer;
        }
        let first = self.last.load(Ordering::Relaxed);
        for n in 0..self.namesrvs.len() {
            let at = (first + n) % self.namesrvs.len();
            let route = self.namesrvs[at].route_of(topic).await;
            if route != Route::Unknown {
                self.last.store(at, Ordering::Relaxed);
                return route;
            }
        }
        Route::Unknown
    }
}

impl NameServer {
    /// Creates the client. It connects at its first query.
    pub fn new(address: String, dialer: Dialer) -> Self {
        Self { address, dialer, session: Mutex::default() }
    }

    /// Returns the name server's `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Queries this name server for all registered brokers. Returns `None` on a timeout or an
    /// error.
    pub async fn cluster_info(&self) -> Option<ClusterInfo> {
        let answer = self.ask_in_time(RemotingCommand::request(RequestCode::GET_BROKER_CLUSTER_INFO, 0)).await?;
        ClusterInfo::from_json(&answer.body).ok().filter(|_| answer.code == ResponseCode::SUCCESS)
    }

    /// Queries this name server for a topic's route. Returns [`Route::Unknown`] on a timeout or an
    /// error.
    pub async fn route_of(&self, topic: &str) -> Route {
        let header = RouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let request = RemotingCommand::request(RequestCode::GET_ROUTEINFO_BY_TOPIC, 0).with_header(&header);
        // With this field, the route has the leaders' own addresses instead of stable ones.
        let request = request.with_ext(field::ROUTE_TERMS, "true");
        let known = self.ask_in_time(request).await.and_then(|answer| match answer.code {
            ResponseCode::SUCCESS => TopicRouteData::from_json(&answer.body).ok().map(Route::Found),
            ResponseCode::TOPIC_NOT_EXIST => Some(Route::NoTopic),
            _ => None,
        });
        known.unwrap_or(Route::Unknown)
    }

    async fn ask_in_time(&self, request: RemotingCommand) -> Option<RemotingCommand> {
        tokio::time::timeout(ANSWER_TIMEOUT, self.ask(request)).await.ok().flatten()
    }

    async fn ask(&self, request: RemotingCommand) -> Option<RemotingCommand> {
        let mut kept = self.session.lock().await;
        // Take the connection out, so that a cancelled query drops it. The next query then does
        // not wait on a connection that may be dead.
        if let Some(mut session) = kept.take()
            && let Ok(answer) = session.ask(request.clone()).await
        {
            *kept = reusable(session, &answer);
            return Some(answer);
        }
        // Open a new connection, because there was none or the cached one has broken.
        let mut session = Session::connect(&self.address, &self.dialer).await.ok()?;
        let answer = session.ask(request).await.ok()?;
        *kept = reusable(session, &answer);
        Some(answer)
    }
}

/// Returns the name server connection for reuse. Returns `None` if the connection fell back to
/// plain text and the query was refused, so that the next query tries mutual TLS again.
fn reusable(session: Session, answer: &RemotingCommand) -> Option<Session> {
    let is_served = matches!(answer.code, ResponseCode::SUCCESS | ResponseCode::TOPIC_NOT_EXIST);
    (is_served || !session.is_fallback()).then_some(session)
}
