//! Changes a Raft group of the target, one numbered step at a time.

use ledgermq_protocol::extension::code;
use ledgermq_protocol::link::{
    LinkState, LinkStatus, OFFSETS_PER_STEP_MAX, Progress, QueueOffset, Stage, Step, WaitingRef,
};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::error::{LinkError, Result};
use crate::record::Record;
use crate::side::{Side, plain};

/// Number of times that a step may lose its number to another process.
const RACES_MAX: u32 = 100;

/// This process's turn at a link. It ends when another process makes a step.
#[derive(Debug)]
pub(crate) struct Steps {
    target: Side,
    /// The next step reports this progress.
    pub(crate) progress: Progress,
    /// `None` if the Raft group has never had a link.
    pub(crate) stage: Option<Stage>,
    /// Size up to which a step fills up with records.
    pub(crate) records_bytes_max: usize,
    /// The store time of the last copied message.
    pub(crate) last_store_ms: u64,
    run: u64,
    step: u64,
}

impl Steps {
    /// Reads where the link stands. Changes nothing.
    pub(crate) async fn open(target: &Side) -> Result<Steps> {
        let LinkStatus { state, last_store_ms, records_bytes_max, .. } = ask(target).await?;
        let (stage, step) = (state.as_ref().map(|it| it.stage), state.as_ref().map_or(0, |it| it.step));
        let progress = state.map(|state| state.progress).unwrap_or_default();
        let (target, run) = (target.clone(), rand::random());
        Ok(Steps { target, progress, stage, records_bytes_max, last_store_ms, run, step })
    }

    /// Makes one step, even while another process makes steps. `change` returns the next stage.
    pub(crate) async fn interject(target: &Side, change: impl Fn(&mut Steps) -> Result<Stage>) -> Result<Steps> {
        let mut tries = 0;
        loop {
            let mut steps = Steps::open(target).await?;
            let stage = change(&mut steps)?;
            match steps.enter(stage).await {
                Err(error) if error.refusal() == Some(ResponseCode::INVALID_PARAMETER) && tries < RACES_MAX => {
                    tries += 1
                }
                made => return made.map(|()| steps),
            }
        }
    }

    /// Makes an empty Raft group a mirror of the name servers `source`.
    pub(crate) async fn begin(&mut self, source: &[String]) -> Result<()> {
        (self.progress, self.last_store_ms) = (Progress::default(), 0);
        self.progress.source = source.to_vec();
        self.enter(Stage::Mirror).await
    }

    /// Fails unless the Raft group is a mirror.
    pub(crate) fn require_mirror(&self) -> Result<()> {
        let (problem, remedy) = match self.stage {
            Some(Stage::Mirror) => return Ok(()),
            Some(Stage::Relay | Stage::Fenced) => {
                ("the link has a relay", "go on with `ledgermq admin link relay`, or abort the link")
            }
            Some(Stage::Promoted) => ("the Raft group is promoted", "leave it out with --broker"),
            Some(Stage::Aborting) => ("the copy is half deleted", "run `ledgermq admin link abort`"),
            _ => ("the Raft group has no link", "run `ledgermq admin link create`"),
        };
        Err(LinkError::stopped(problem, remedy))
    }

    /// Fails unless the Raft group takes the source's messages, with or without a relay.
    pub(crate) fn require_copy(&self) -> Result<()> {
        if self.stage.is_some_and(Stage::copies) { Ok(()) } else { self.require_mirror() }
    }

    pub(crate) async fn enter(&mut self, stage: Stage) -> Result<()> {
        let mut step = self.next();
        step.state.stage = stage;
        self.make(code::LEDGER_LINK_STAGE, step, &[]).await
    }

    /// Stores the progress.
    pub(crate) async fn report(&mut self) -> Result<()> {
        self.store(&[]).await
    }

    pub(crate) async fn start_queues(&mut self, starts: &[QueueOffset]) -> Result<()> {
        for starts in starts.chunks(OFFSETS_PER_STEP_MAX) {
            self.make(code::LEDGER_LINK_COPY, Step { starts: starts.to_vec(), ..self.next() }, &[]).await?;
        }
        Ok(())
    }

    pub(crate) async fn set_offsets(&mut self, offsets: &[(String, QueueOffset)]) -> Result<()> {
        for offsets in offsets.chunks(OFFSETS_PER_STEP_MAX) {
            let step = Step { offsets: offsets.to_vec(), ..self.next() };
            self.make(code::LEDGER_LINK_COPY, step, &[]).await?;
        }
        Ok(())
    }

    /// Stores messages with their offsets. They must come in the order of the source's log.
    pub(crate) async fn copy(&mut self, mut records: Vec<Record>) -> Result<()> {
        for record in &mut records {
            // A search by time needs store times that never fall.
            if record.store_ms < self.last_store_ms {
                record.set_store_ms(self.last_store_ms);
                self.progress.raised_times += 1;
            }
            self.last_store_ms = record.store_ms;
            self.progress.messages += 1;
            self.progress.bytes += record.bytes().len() as u64;
        }
        self.progress.copied_until_ms = self.progress.copied_until_ms.max(Some(self.last_store_ms));
        self.store(&Vec::from_iter(records.iter().map(Record::bytes))).await
    }

    /// Stores records as they are. Those of the timer and the half topic get the next offsets.
    pub(crate) async fn store(&mut self, records: &[&[u8]]) -> Result<()> {
        self.make(code::LEDGER_LINK_COPY, self.next(), records).await
    }

    /// Deletes these delayed and half messages.
    pub(crate) async fn end_waiting(&mut self, ended: &[WaitingRef]) -> Result<()> {
        for ended in ended.chunks(OFFSETS_PER_STEP_MAX) {
            self.make(code::LEDGER_LINK_COPY, Step { ended: ended.to_vec(), ..self.next() }, &[]).await?;
        }
        Ok(())
    }

    /// Deletes all delayed and half messages of the Raft group. Returns the status after that.
    pub(crate) async fn drop_waiting(&mut self) -> Result<LinkStatus> {
        loop {
            let status = ask(&self.target).await?;
            if status.waiting == 0 {
                return Ok(status);
            }
            self.make(code::LEDGER_LINK_STAGE, Step { drops_waiting: true, ..self.next() }, &[]).await?;
        }
    }

    /// Returns a step that stays in the present stage.
    fn next(&self) -> Step {
        let stage = self.stage.unwrap_or(Stage::Mirror);
        Step::to(LinkState { stage, run: self.run, step: self.step + 1, progress: self.progress.clone() })
    }

    async fn make(&mut self, code: i32, step: Step, records: &[&[u8]]) -> Result<()> {
        self.target.request(plain(code).with_body(step.encode(records.iter().copied()))).await?;
        (self.stage, self.step) = (Some(step.state.stage), step.state.step);
        Ok(())
    }
}

pub(crate) async fn ask(target: &Side) -> Result<LinkStatus> {
    target.admin.link_status(&target.broker_name).await.map_err(LinkError::Target)
}
