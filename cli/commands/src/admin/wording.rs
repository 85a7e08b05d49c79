//! Rewords the libraries' errors for the command line. Operators know `--namesrv`, but not the
//! client's attempts and routes.

use anyhow::anyhow;
use ledgermq_admin::error::{Error, unwrapped};
use ledgermq_admin::problem::{NamesrvFailure, Problem, is_about_tls};
use ledgermq_client::{CallError, Cause, ClientConfig, ConfigError, RequestError, RouteProblem};

use crate::identity::advice;

/// Describes a problem of the cluster, with advice if this program's options may be the cause.
pub fn described(problem: &Problem) -> String {
    let advice = match problem {
        Problem::Namesrv(failure) if failure.refusal().is_none() => advice(&failure.error),
        _ => None,
    };
    advice.map_or_else(|| problem.to_string(), |advice| format!("{problem}. {advice}"))
}

/// Returns the error with its cause reworded for operators, if a rewording is known.
pub fn reworded(error: anyhow::Error, namesrvs: &[String]) -> anyhow::Error {
    let namesrvs = ClientConfig::new(namesrvs).namesrvs;
    let plain = error.chain().enumerate().find_map(|(at, cause)| Some((at, plain(unwrapped(cause), &namesrvs)?)));
    let Some((at, words)) = plain else { return error };
    let contexts: String = error.chain().take(at).map(|context| format!("{context}: ")).collect();
    anyhow!("{contexts}{words}")
}

fn plain(cause: &(dyn std::error::Error + 'static), namesrvs: &[String]) -> Option<String> {
    if let Some(ConfigError::Value { key: "namesrvs", value, mend }) = cause.downcast_ref::<ConfigError>() {
        let lacks_port = namesrvs.contains(value) && !value.is_empty() && !value.contains(':');
        return Some(if lacks_port {
            format!("--namesrv {value} has no port: write {value}:9876")
        } else {
            format!("--namesrv or NAMESRV_ADDR is {value:?}: {mend}")
        });
    }
    match cause.downcast_ref() {
        Some(error @ Error::NoQueue(_)) => return Some(format!("{error}: check --broker and --queue")),
        Some(error @ Error::SeveralBrokers { .. }) => return Some(format!("{error} with --broker")),
        _ => {}
    }
    match cause.downcast_ref::<CallError>()? {
        CallError::NoRoute(problem) => Some(problem.to_string()),
        // Blame the name server only for a failed connection. A request to a healthy name server
        // can time out because a hanging broker used up the deadline.
        error @ CallError::GaveUp {
            outcome_unknown: false,
            cause:
                Cause::Request(RequestError::Connect { why, .. })
                | Cause::NoRoute(RouteProblem::Unreachable(RequestError::Connect { why, .. })),
            ..
        } if !is_about_tls(why) => {
            let address = error.addr().filter(|address| namesrvs.iter().any(|namesrv| namesrv == address))?;
            let problem = Problem::Namesrv(NamesrvFailure { address: address.to_owned(), error: error.clone() });
            Some(format!("{}. Is it running? `--namesrv` chooses another", described(&problem)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reworded error must not blame a name server for a broker's failure, nor hide that a
    /// command may have taken effect.
    #[test]
    fn only_a_name_server_is_called_one() {
        let words = |addr: &str, outcome_unknown| {
            let why = "Connection refused (os error 111)".into();
            let cause = Cause::Request(RequestError::Connect { addr: addr.to_owned(), why });
            let error = CallError::GaveUp { cause, attempts: 45, elapsed_ms: 6_001, outcome_unknown };
            format!(
                "{:#}",
                reworded(anyhow::Error::new(Error::Call(error)).context("topic T"), &["a:1;b:2".to_owned()])
            )
        };
        assert_eq!(
            words("b:2", false),
            "topic T: cannot reach the name server b:2 (connection refused). Is it running? `--namesrv` chooses another"
        );
        assert!(!words("broker:3", false).contains("`--namesrv`"));
        assert!(!words("b:2", true).contains("`--namesrv`"));
        let cause = Cause::Request(RequestError::TimedOut { addr: "a:1".to_owned(), after_ms: 0 });
        let late = CallError::GaveUp { cause, attempts: 3, elapsed_ms: 6_001, outcome_unknown: false };
        assert_eq!(plain(&late, &["a:1".to_owned()]), None);
    }
}
