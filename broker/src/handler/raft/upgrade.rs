//! LEDGER_RAISE_LEVEL: raises a Raft group's data format level, for
//! `ledgermq admin upgrade finish`.

use std::sync::Arc;

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use serde::{Deserialize, Serialize};

use super::status::answer;
use crate::connection::responder::Responder;
use crate::handler::answer::Handled;
use crate::replica::Replica;

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Step {
    level: u32,
}

/// Raises the Raft group's data format level, unless it is already at the requested level.
pub async fn raise_level(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let step: Step = serde_json::from_slice(&request.body).map_err(|error| {
        let remark = format!("the body is not a valid request to raise the data format level: {error}");
        Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
    })?;
    if step.level != replica.tables().level()
        && let Err(error) = replica.log.handle.raise_level(step.level).await
    {
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()));
    }
    Ok(answer(&step))
}
