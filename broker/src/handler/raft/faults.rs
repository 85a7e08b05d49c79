//! LEDGER_PLAY_FAULT: injects a fault into this node on behalf of `ledgermq drill`.
//!
//! Allowed only if the config has `drills = true` and the caller is an operator. Every fault
//! expires, so the cluster recovers even if the drill process dies.

use std::time::Duration;

use ledgermq_dledger::{FAULT_TIME_MAX, Fault};
use ledgermq_protocol::fault::FaultRequest;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::replica::Replica;

/// The names of the faults that can be injected, listed in the error for an unknown name.
const NAMES: &str = "mute, deaf, slow-disk, bad-disk, full-disk, clock or none";

/// Returns the requested fault, or `None` for a request to end all faults.
fn fault_of(wanted: &FaultRequest) -> Result<Option<Fault>, String> {
    Ok(Some(match wanted.fault.as_str() {
        "none" => return Ok(None),
        "mute" => Fault::Mute,
        "deaf" => Fault::Deaf,
        "slow-disk" => Fault::SlowDisk(Duration::from_millis(wanted.delay_ms)),
        "bad-disk" => Fault::BadDisk,
        "full-disk" => Fault::FullDisk,
        "clock" => Fault::ClockOff(wanted.ahead_ms),
        other => return Err(format!("unknown fault {other:?}: expected {NAMES}")),
    }))
}

/// Injects a fault, or ends all injected faults.
pub fn play(replica: &Replica, request: &RemotingCommand, _: &Responder) -> Handled {
    if !replica.drills {
        let remark = "drills are disabled on this node: set drills = true in its config and restart it";
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    let invalid = |remark: String| Refusal::new(ResponseCode::INVALID_PARAMETER, remark);
    let wanted: FaultRequest =
        serde_json::from_slice(&request.body).map_err(|error| invalid(format!("not a fault: {error}")))?;
    let Some(fault) = fault_of(&wanted).map_err(invalid)? else {
        replica.faults.end();
        tracing::warn!("a drill has ended all injected faults");
        return Ok(success().with_body("{}"));
    };
    let time = Duration::from_millis(wanted.for_ms);
    if time.is_zero() || time > FAULT_TIME_MAX {
        let remark = format!("forMs is {}: expected 1 to {}", wanted.for_ms, FAULT_TIME_MAX.as_millis());
        return Err(invalid(remark));
    }
    if !replica.faults.play(fault, time) {
        return Err(Refusal::new(
            ResponseCode::SYSTEM_BUSY,
            "too many injected faults are active on this node: end them first",
        ));
    }
    tracing::warn!(?fault, for_ms = wanted.for_ms, "a drill has injected a fault into this node");
    Ok(success().with_body("{}"))
}
