//! GET_NAMESRV_CONFIG and UPDATE_NAMESRV_CONFIG. The config is shown under RocketMQ's key names
//! where they exist, and in full under LedgerMQ's own. The cluster secret is never shown.
//!
//! The config cannot be changed at runtime. A restart does not disturb clients: they keep their
//! routes, and brokers register again within a second.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::settings_text::{self, Settings};

use super::refusal::Refusal;
use crate::config::NamesrvConfig;
use crate::server::{Peer, Server};

/// Prefix of the config keys that exist only in LedgerMQ, as shown by GET_NAMESRV_CONFIG.
const OWN: &str = "ledgermq";

pub(super) fn show(server: &Server, _: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let body = settings_text::write(&settings(&server.config));
    Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_body(body))
}

fn settings(config: &NamesrvConfig) -> Settings {
    let named = [
        ("bindAddress", config.listen.ip().to_string()),
        ("listenPort", config.listen.port().to_string()),
        ("serverChannelMaxIdleTimeSeconds", config.idle_ms.div_ceil(1_000).to_string()),
        ("needWaitForService", (config.ready_max_ms > 0).to_string()),
        ("waitSecondsForService", config.ready_max_ms.div_ceil(1_000).to_string()),
        // Always report ordered topics as off. Their configuration (`orderTopicConf`) can be stored
        // but never appears in routes, because a broker name keeps its queues when its leader dies.
        ("orderMessageEnable", "false".to_owned()),
        ("enableControllerInNamesrv", "false".to_owned()),
    ];
    let mut settings: Settings = named.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    settings_text::enter(OWN, &NamesrvConfig { cluster_secret: None, ..config.clone() }, &mut settings);
    settings
}

pub(super) fn update(_: &Server, _: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let wanted = settings_text::read(&request.body).map_err(|error| Refusal::invalid(error.to_string()))?;
    let keys: String = wanted.into_keys().collect::<Vec<_>>().join(", ").chars().take(255).collect();
    let remark = format!(
        "{keys}: a name server reads its config when it starts; edit the config file and restart the name servers \
         one at a time"
    );
    Err(Refusal::new(ResponseCode::NO_PERMISSION, remark))
}
