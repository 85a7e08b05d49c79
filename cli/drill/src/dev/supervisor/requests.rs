//! Answers the requests of the control socket: restarts, injected faults and changes of the plan.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_commands::terminal::say;
use rustix::process::{Signal, kill_process};

use super::{POLL_INTERVAL, Role, Starting, Supervisor, SupervisorEvent};
use crate::dev::control::{PendingRequest, Reply, Request};
use crate::dev::vanish::Vanished;

/// Time after a failed fault drill during which any server process that exits is restarted. It must
/// cover a node that got SIGTERM, which keeps forwarding requests for up to 35 s before it exits.
const MEND_FOR: Duration = Duration::from_secs(60);

/// Maximum duration of a node's pause.
const PAUSE_MAX: Duration = Duration::from_secs(600);

impl Supervisor {
    pub(super) fn handle_request(&mut self, asked: PendingRequest, retries_left: u32) {
        let (role, known) = match asked.request {
            Request::RestartNode { id } => (Role::Node(id), self.plan.node_ids().any(|known| known == id)),
            Request::RestartNamesrv { n } => (Role::Namesrv(n), self.plan.namesrv_ids().any(|known| known == n)),
            Request::PauseNode { id, ms } => {
                let _ = asked.answer.send(self.pause(id, Duration::from_millis(ms)));
                return;
            }
            Request::VanishNode { id, ms } => {
                let vanished = self.vanish(id, Duration::from_millis(ms));
                let _ = asked
                    .answer
                    .send(vanished.map_or_else(|error| Reply::Refused(format!("{error:#}")), |()| Reply::Done));
                return;
            }
            Request::Drill => {
                // A new fault drill begins, so cancel the restarts still pending from a failed one.
                // They could revive a process that the new drill kills on purpose.
                self.to_mend.clear();
                let _ = asked.answer.send(Reply::Done);
                return;
            }
            Request::Mend => {
                say("a drill has failed or died: restarting the processes that it stopped");
                let until = Instant::now() + MEND_FOR;
                let nodes = self.plan.node_ids().map(Role::Node);
                let all: Vec<Role> = self.plan.namesrv_ids().map(Role::Namesrv).chain(nodes).collect();
                self.to_mend = all.iter().map(|role| (*role, until)).collect();
                all.into_iter().for_each(|role| self.mend(role));
                let _ = asked.answer.send(Reply::Done);
                return;
            }
            Request::PlanNode | Request::RemoveNode { .. } => {
                let reply = self.change_plan(&asked.request);
                let _ = asked.answer.send(reply.unwrap_or_else(|error| Reply::Refused(format!("{error:#}"))));
                return;
            }
        };
        if !known {
            let _ = asked.answer.send(Reply::Refused(format!("the cluster has no {role}")));
            return;
        }
        if let Some(&pid) = self.running.get(&role) {
            if retries_left > 0 {
                let tell = self.tell.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    let _ = tell.send(SupervisorEvent::Retry(asked, retries_left - 1)).await;
                });
                return;
            }
            if self.revived.remove(&role) {
                match role {
                    Role::Node(id) if self.starting.contains_key(&id) => {
                        self.starting.insert(id, Starting { pid, answer: asked.answer });
                    }
                    _ => _ = asked.answer.send(Reply::Started { pid }),
                }
                return;
            }
            let _ = asked.answer.send(Reply::Refused(format!("it runs already, as process {pid}")));
            return;
        }
        let spawned = self.spawn(role).and_then(|pid| {
            // Do not wait for a name server: it is ready only once the brokers have registered, and
            // clients retry until then.
            if matches!(role, Role::Namesrv(_)) { self.write_cluster_file().map(|()| pid) } else { Ok(pid) }
        });
        match (spawned, role) {
            (Ok(pid), Role::Node(id)) => {
                self.starting.insert(id, Starting { pid, answer: asked.answer });
            }
            (Ok(pid), Role::Namesrv(_)) => {
                let _ = asked.answer.send(Reply::Started { pid });
            }
            (Err(error), _) => {
                let _ = asked.answer.send(Reply::Refused(format!("{error:#}")));
            }
        }
    }

    /// Pauses a node's process for `time`. The supervisor resumes it even if the requester has
    /// died.
    fn pause(&self, id: u64, time: Duration) -> Reply {
        let Some(pid) = self.pid_of(Role::Node(id)) else { return Reply::Refused(format!("node {id} does not run")) };
        if time > PAUSE_MAX {
            return Reply::Refused(format!("a pause lasts at most {} s", PAUSE_MAX.as_secs()));
        }
        if let Err(error) = kill_process(pid, Signal::STOP) {
            return Reply::Refused(format!("process {pid:?} cannot be stopped: {error}"));
        }
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            // The paused process may have died meanwhile. If another process has reused its pid,
            // SIGCONT does that process no harm.
            let _ = kill_process(pid, Signal::CONT);
        });
        Reply::Done
    }

    /// Makes a node vanish for `time`, with its name server unless that is the only one.
    fn vanish(&self, id: u64, time: Duration) -> Result<()> {
        ensure!(time <= PAUSE_MAX, "a machine vanishes for at most {} s", PAUSE_MAX.as_secs());
        let node = self.pid_of(Role::Node(id)).with_context(|| format!("node {id} does not run"))?;
        let namesrv = self.pid_of(Role::Namesrv(id)).filter(|_| self.plan.namesrvs > 1);
        let machine = [node].into_iter().chain(namesrv).map(Vanished::new).collect::<Result<Vec<_>>>()?;
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            drop(machine);
        });
        Ok(())
    }

    /// Adds a node to the cluster's definition (`dev.json`), or removes one permanently.
    fn change_plan(&mut self, request: &Request) -> Result<Reply> {
        let mut plan = self.plan.clone();
        let id = match *request {
            Request::RemoveNode { id } => {
                if !plan.node_ids().any(|known| known == id) {
                    bail!("the cluster has no node {id}");
                }
                plan.removed.push(id);
                self.signal_all(&[Role::Node(id)], Signal::INT);
                id
            }
            _ => {
                let Some(id) = plan.next_node() else {
                    let id_max = plan.node_id_max();
                    bail!("there are no ports for more nodes: node ids go up to {id_max} and are never reused");
                };
                plan.added.push(id);
                id
            }
        };
        plan.write(&self.dir)?;
        self.plan = plan;
        self.write_cluster_file()?;
        Ok(Reply::Planned { id })
    }
}
