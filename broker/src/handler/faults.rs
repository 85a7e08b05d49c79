//! LEDGER_PLAY_FAULT: injects a fault into this node on behalf of `ledgermq drill`.
//!
//! Allowed only if the config has `drills = true` and the caller is an operator. Every fault
//! expires, so the cluster recovers even if the drill process dies.

use std::time::Duration;

use ledgermq_dledger::{FAULT_TIME_MAX, Fault};
use ledgermq_protocol::fault::FaultRequest;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::connection::responder::Responder;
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
pub fn play(replica: &Replica, request: &RemotingCommand, responder: Responder) {
    if !replica.drills {
        let remark = "drills are disabled on this node: set drills = true in its config and restart it";
        return responder.refuse(ResponseCode::NO_PERMISSION, remark);
    }
    let wanted = serde_json::from_slice::<FaultRequest>(&request.body).map_err(|error| format!("not a fault: {error}"));
    let (wanted, fault) = match wanted.and_then(|wanted| fault_of(&wanted).map(|fault| (wanted, fault))) {
        Ok(understood) => understood,
        Err(remark) => return responder.refuse(ResponseCode::INVALID_PARAMETER, remark),
    };
    let Some(fault) = fault else {
        replica.faults.end();
        tracing::warn!("a drill has ended all injected faults");
        return done(responder);
    };
    let time = Duration::from_millis(wanted.for_ms);
    if time.is_zero() || time > FAULT_TIME_MAX {
        let remark = format!("forMs is {}: expected 1 to {}", wanted.for_ms, FAULT_TIME_MAX.as_millis());
        return responder.refuse(ResponseCode::INVALID_PARAMETER, remark);
    }
    if !replica.faults.play(fault, time) {
        return responder
            .refuse(ResponseCode::SYSTEM_BUSY, "too many injected faults are active on this node: end them first");
    }
    tracing::warn!(?fault, for_ms = wanted.for_ms, "a drill has injected a fault into this node");
    done(responder);
}

fn done(responder: Responder) {
    let answer = responder.command(ResponseCode::SUCCESS).with_body("{}");
    responder.send(answer);
}
