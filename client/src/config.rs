//! Client configuration: name server addresses, timeouts and intervals.

use std::net::Ipv6Addr;
use std::time::Duration;

use crate::error::{ConfigError, PORT_MISSING};
use crate::signature::{AccessKey, RequestSigner};
#[cfg(feature = "tls")]
use crate::tls::Tls;

/// Maximum number of name servers.
pub const NAMESRV_MAX: usize = 9;

/// Maximum length of a client id in bytes, as LedgerMQ's brokers enforce it.
const CLIENT_ID_LEN_MAX: usize = 255;

/// Settings shared by the producers, consumers and admin calls of one client. Usually only the name
/// servers need to be set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientConfig {
    /// Name servers, "host:port" each; 1 to [`NAMESRV_MAX`]. Any one of them suffices.
    pub namesrvs: Vec<String>,
    /// Interval at which the route of a topic in use is polled while no route watch (a long poll
    /// for route changes) is working. Default 1 s; 10 ms to 1 h.
    pub route_poll_interval: Duration,
    /// Whether name servers that support it (LedgerMQ's) notify the client of route changes, in
    /// addition to polling. Default true.
    pub route_watch: bool,
    /// Maximum time to connect, including the TLS handshake. Default 1 s; 1 ms to 1 min.
    pub connect_timeout: Duration,
    /// Maximum time for one attempt, after which the call is retried. Default 2 s; 1 ms to 1 h. Set
    /// it above the worst latency of a healthy cluster: a send that is retried too early is stored
    /// twice.
    pub attempt_timeout: Duration,
    /// Maximum time for an operation, including all its retries. Default 6 s; 1 ms to 1 h.
    pub deadline: Duration,
    /// Maximum number of attempts within the deadline. Default 64; 1 to 10,000.
    pub attempts_max: u32,
    /// Interval between heartbeats to the brokers for this client's producers and consumers.
    /// Default 30 s; 100 ms to 1 min, because brokers drop a client after 2 min of silence.
    pub heartbeat_interval: Duration,
    /// The client's id. Brokers list the client under it, and group members are sorted by it when
    /// they divide the queues. Must be unique and 1 to 255 bytes long. Default: built from the
    /// address, the process id and a number.
    pub client_id: Option<String>,
    /// Signs every request, for brokers that require authentication. Default none.
    pub signer: Option<RequestSigner>,
    /// TLS settings. Default none: plain TCP.
    #[cfg(feature = "tls")]
    pub tls: Option<Tls>,
    /// Interval at which a topic's route is polled while its route watch (a long poll for route
    /// changes) is working. Never shorter than [`Self::route_poll_interval`]. Default 30 s; 10 ms
    /// to 1 h.
    ///
    /// With several name servers, the client still polls one route per `route_poll_interval`, to
    /// detect a name server that hangs.
    pub watched_route_poll_interval: Duration,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            namesrvs: vec!["127.0.0.1:9876".to_owned()],
            route_poll_interval: Duration::from_secs(1),
            route_watch: true,
            connect_timeout: Duration::from_secs(1),
            attempt_timeout: Duration::from_secs(2),
            deadline: Duration::from_secs(6),
            attempts_max: 64,
            heartbeat_interval: Duration::from_secs(30),
            client_id: None,
            signer: None,
            #[cfg(feature = "tls")]
            tls: None,
            watched_route_poll_interval: Duration::from_secs(30),
        }
    }
}

impl ClientConfig {
    /// Returns the default config with these name servers. Each item may be a `;`-separated list,
    /// as in RocketMQ's clients.
    pub fn new<A: Into<String>>(namesrvs: impl IntoIterator<Item = A>) -> Self {
        let lists: Vec<String> = namesrvs.into_iter().map(Into::into).collect();
        let addrs = lists.iter().flat_map(|list| list.split_terminator(';'));
        let namesrvs = addrs.map(|addr| addr.trim().to_owned()).collect();
        Self { namesrvs, ..Self::default() }
    }

    /// Sets [`Self::deadline`].
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sets [`Self::attempt_timeout`].
    pub fn with_attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = timeout;
        self
    }

    /// Sets [`Self::connect_timeout`].
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Sets [`Self::attempts_max`].
    pub fn with_attempts_max(mut self, attempts_max: u32) -> Self {
        self.attempts_max = attempts_max;
        self
    }

    /// Sets [`Self::route_poll_interval`].
    pub fn with_route_poll_interval(mut self, interval: Duration) -> Self {
        self.route_poll_interval = interval;
        self
    }

    /// Sets [`Self::watched_route_poll_interval`].
    pub fn with_watched_route_poll_interval(mut self, interval: Duration) -> Self {
        self.watched_route_poll_interval = interval;
        self
    }

    /// Sets [`Self::route_watch`].
    pub fn with_route_watch(mut self, watch: bool) -> Self {
        self.route_watch = watch;
        self
    }

    /// Sets [`Self::heartbeat_interval`].
    pub fn with_heartbeat_interval(mut self, interval: Duration) -> Self {
        self.heartbeat_interval = interval;
        self
    }

    /// Sets [`Self::client_id`].
    pub fn with_client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = Some(client_id.into());
        self
    }

    /// Sets [`Self::tls`].
    #[cfg(feature = "tls")]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets [`Self::signer`].
    pub fn with_signer(mut self, signer: RequestSigner) -> Self {
        self.signer = Some(signer);
        self
    }

    /// Sets [`Self::signer`] to sign with an access key, which may have a security token.
    pub fn with_access_key(self, key: AccessKey) -> Self {
        self.with_signer(key.into())
    }

    /// Sets [`Self::signer`] to sign as `user`. The password is never sent. A user and its password
    /// are what RocketMQ's clients call an access key and a secret key.
    pub fn with_user(self, user: impl Into<String>, password: impl AsRef<[u8]>) -> Self {
        self.with_access_key(AccessKey::new(user, password))
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.namesrvs.is_empty() || self.namesrvs.len() > NAMESRV_MAX {
            let value = format!("a list of {}", self.namesrvs.len());
            return Err(ConfigError::Value { key: "namesrvs", value, mend: "give 1 to 9 addresses" });
        }
        for addr in &self.namesrvs {
            let parts = addr.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
            // In `fd00::1`, the last number is no port.
            if parts.is_some_and(|(host, _)| host.ends_with(':') && host.parse::<Ipv6Addr>().is_err()) {
                let mend = "give an IPv6 address in brackets and with its port, as in [::1]:9876";
                return Err(ConfigError::Value { key: "namesrvs", value: addr.clone(), mend });
            }
            if parts.is_none() {
                let mend = if addr.contains(':') || addr.is_empty() { "give host:port" } else { PORT_MISSING };
                return Err(ConfigError::Value { key: "namesrvs", value: addr.clone(), mend });
            }
        }
        let hour = Duration::from_secs(3600);
        let ms = Duration::from_millis;
        range("route_poll_interval", self.route_poll_interval, ms(10), hour, "give 10 ms to 1 h")?;
        range("watched_route_poll_interval", self.watched_route_poll_interval, ms(10), hour, "give 10 ms to 1 h")?;
        range("connect_timeout", self.connect_timeout, ms(1), ms(60_000), "give 1 ms to 1 min")?;
        range("attempt_timeout", self.attempt_timeout, ms(1), hour, "give 1 ms to 1 h")?;
        range("deadline", self.deadline, ms(1), hour, "give 1 ms to 1 h")?;
        range("heartbeat_interval", self.heartbeat_interval, ms(100), ms(60_000), "give 100 ms to 1 min")?;
        if let Some(id) = self.client_id.as_ref().filter(|id| id.is_empty() || id.len() > CLIENT_ID_LEN_MAX) {
            return Err(ConfigError::Value { key: "client_id", value: id.clone(), mend: "give 1 to 255 bytes" });
        }
        if !(1..=10_000).contains(&self.attempts_max) {
            let value = self.attempts_max.to_string();
            return Err(ConfigError::Value { key: "attempts_max", value, mend: "give 1 to 10,000" });
        }
        Ok(())
    }
}

pub(crate) fn range(
    key: &'static str,
    value: Duration,
    min: Duration,
    max: Duration,
    mend: &'static str,
) -> Result<(), ConfigError> {
    if value < min || value > max {
        return Err(ConfigError::Value { key, value: format!("{value:?}"), mend });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A `;`-separated list of name servers must be split into its addresses. RocketMQ users write
    /// such lists, and so does a local cluster's address file.
    #[test]
    fn name_servers_of_a_list_are_told_apart() {
        assert_eq!(ClientConfig::new(["127.0.0.1:1"]).namesrvs, ["127.0.0.1:1"]);
        assert_eq!(ClientConfig::new(["127.0.0.1:1;127.0.0.1:2"]).namesrvs, ["127.0.0.1:1", "127.0.0.1:2"]);
        assert_eq!(ClientConfig::new(["127.0.0.1:1; 127.0.0.1:2;"]).namesrvs, ["127.0.0.1:1", "127.0.0.1:2"]);
    }
}
