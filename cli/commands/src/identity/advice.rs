//! Adds advice to errors that other credentials or TLS settings would prevent. The servers' own
//! error texts follow RocketMQ's wording and do not mention this program's options.

use ledgermq_admin::error::unwrapped;
use ledgermq_client::{CallError, Cause, PullError, RequestError, RouteProblem, SendError};

/// Returns the text of `error`, with a line of advice if the user or TLS settings may be the cause.
pub fn with_advice(error: &anyhow::Error) -> String {
    match failed_call(error).and_then(advice) {
        Some(advice) => format!("{error:#}\n{advice}"),
        None => format!("{error:#}"),
    }
}

fn failed_call(error: &anyhow::Error) -> Option<&CallError> {
    error.chain().map(unwrapped).find_map(|cause| match (cause.downcast_ref(), cause.downcast_ref()) {
        (Some(SendError::Call(call)), _) | (_, Some(PullError::Call(call))) => Some(call),
        _ => cause.downcast_ref::<CallError>(),
    })
}

/// Returns advice for a failed call, if the user or TLS settings may be the cause.
pub fn advice(error: &CallError) -> Option<String> {
    match error {
        CallError::Refused { remark, .. } if error.is_denied() => Some(match super::user() {
            _ if remark.contains("has no permission") => "`ledgermq admin acl list` shows the rights of users".into(),
            None => "This cluster needs a user: add --credentials FILE, or --user and --password-file".into(),
            Some(user) => format!("Check the name and the password of the user {user}, and that it is enabled"),
        }),
        CallError::GaveUp {
            cause: Cause::Request(request) | Cause::NoRoute(RouteProblem::Unreachable(request)),
            ..
        } => {
            // A server that requires TLS closes each unencrypted connection at once, and the client
            // keeps reconnecting. So a timeout while connecting can also mean that TLS is needed.
            let is_late = matches!(request, RequestError::Connect { why, .. } if why.starts_with("no answer"));
            let may_need_tls = (is_late || matches!(request, RequestError::Lost { .. })) && super::tls().is_none();
            may_need_tls.then(|| "If the server requires TLS, add --tls-ca FILE or --tls".into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An "access denied" error must get advice on credentials, even when wrapped in error context.
    /// A topic that forbids all sends gives the same response code but must get no such advice,
    /// because no other user would help.
    #[test]
    fn a_denial_gets_advice_and_a_closed_topic_does_not() {
        let text = |remark: &str| {
            let (addr, remark) = ("a:1".to_owned(), remark.to_owned());
            let refused = CallError::Refused { addr, code: 16, remark, outcome_unknown: false };
            with_advice(&anyhow::Error::new(SendError::Call(refused)).context("message 1"))
        };
        assert!(text("username cannot be null.").ends_with("--user and --password-file"));
        assert!(text("User:x has no permission to access Topic:T").contains("admin acl list"));
        assert!(text("sending to topic T is forbidden").ends_with("is forbidden"));
    }

    /// The advice to use TLS must appear for both errors that a client reports when a server closes
    /// its plain connection. It must not appear for a refused connection, where no server listens.
    #[test]
    fn a_server_that_gives_no_answer_may_need_tls() {
        let suggests_tls = |request: RequestError| {
            let cause = Cause::NoRoute(RouteProblem::Unreachable(request));
            let error = CallError::GaveUp { cause, attempts: 1, elapsed_ms: 1, outcome_unknown: false };
            advice(&error).is_some_and(|advice| advice.contains("--tls-ca"))
        };
        let connect = |why: &str| RequestError::Connect { addr: "a:1".to_owned(), why: why.into() };
        assert!(suggests_tls(RequestError::Lost { addr: "a:1".to_owned(), why: "closed".into() }));
        assert!(suggests_tls(connect("no answer within 2001 ms")));
        assert!(!suggests_tls(connect("Connection refused")));
    }
}
