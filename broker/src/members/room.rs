//! The wire form of LEDGER_ROOM, a leader's poll of its members' disks.

use ledgermq_protocol::extension::{code, field};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::retention::{DiskWish, Retention, RoomReport};

/// Builds the poll.
pub(super) fn question(calls_for_room: bool) -> RemotingCommand {
    RemotingCommand::request(code::LEDGER_ROOM, 0).with_ext(field::CALLS_FOR_ROOM, &calls_for_room.to_string())
}

/// Whether the leader that sent this poll calls for room.
pub(crate) fn calls_for_room(question: &RemotingCommand) -> bool {
    question.ext.get(field::CALLS_FOR_ROOM) == Some("true")
}

/// Writes a report into the empty response `answer`.
pub(crate) fn write_report(report: RoomReport, mut answer: RemotingCommand) -> RemotingCommand {
    answer.ext.insert_display(field::MISSING_BYTES, report.missing_bytes);
    if let DiskWish::Start(pos) = report.wish {
        answer.ext.insert_display(field::WANTED_START, pos);
    }
    if let Some(Retention { ms, bytes, forced }) = report.retention {
        answer.ext.insert_display(field::RETENTION, format!("{ms} {bytes} {forced}"));
    }
    let code = if report.refusal.is_some() { ResponseCode::SERVICE_NOT_AVAILABLE } else { ResponseCode::SUCCESS };
    RemotingCommand { code, remark: report.refusal, ..answer }
}

/// Reads a member's response. An older release makes no plan, so each of the `groups` on the disk
/// gets an equal share of its missing bytes. A response without figures shows no shortage.
pub(super) fn read_report(answer: RemotingCommand, groups: u64) -> RoomReport {
    let number = |name| answer.ext.get(name).and_then(|text| text.parse::<u64>().ok());
    let Some(missing_bytes) = number(field::MISSING_BYTES) else { return RoomReport::default() };
    let retention = answer.ext.get(field::RETENTION).and_then(|text| {
        let mut words = text.split(' ');
        let (ms, bytes) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        Some(Retention { ms, bytes, forced: words.next()?.parse().ok()? })
    });
    let wish = match number(field::WANTED_START) {
        Some(pos) => DiskWish::Start(pos),
        None if retention.is_none() && missing_bytes > 0 => DiskWish::Share(missing_bytes.div_ceil(groups)),
        None => DiskWish::Nothing,
    };
    let refusal = answer.remark.filter(|_| answer.code != ResponseCode::SUCCESS);
    RoomReport { missing_bytes, wish, refusal, retention }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> RemotingCommand {
        RemotingCommand::request(ResponseCode::SUCCESS, 0)
    }

    #[test]
    fn reports_of_this_release_and_of_older_ones_are_read() {
        let retention = Some(Retention { ms: 5, bytes: 0, forced: true });
        for (wish, refusal) in [(DiskWish::Nothing, None), (DiskWish::Start(0), Some("full".to_owned()))] {
            let report = RoomReport { missing_bytes: 9, wish, refusal, retention };
            assert_eq!(read_report(write_report(report.clone(), empty()), 3), report);
        }
        let old = |missing| read_report(empty().with_ext(field::MISSING_BYTES, missing), 3).wish;
        assert_eq!([old("9"), old("0"), old("x")], [DiskWish::Share(3), DiskWish::Nothing, DiskWish::Nothing]);
        assert!(calls_for_room(&question(true)) && !calls_for_room(&question(false)) && !calls_for_room(&empty()));
    }
}
