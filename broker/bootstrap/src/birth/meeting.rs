//! A meeting of all seeds, in which the processes of one restore agree. The survivors of a
//! recovery meet in the same way, and count as seeds here.
//!
//! The meeting has steps. In each step, every seed shows one value on its Raft port, and waits for
//! the values of all seeds. Nothing is stored, so a seed that starts again ends the meeting.

mod roll_call;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ledgermq_security::Secret;
use ring::aead::{Aad, NONCE_LEN, Nonce};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::roll_call::Roll;
use super::answer::Silence;
use super::error::BirthError;
use super::exchange::{self, Key};

/// Pause between two questions to one seed.
const PAUSE: Duration = Duration::from_millis(100);

/// Time after which a seed that has taken part, and no longer answers, counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Longest time for which a leaving seed lets the others read its values.
const FAREWELL_MAX: Duration = Duration::from_secs(10);

/// Bytes that [`Meeting::hand_out`] shows in one step.
const PARCEL_BYTES: usize = 1 << 20;

/// The cluster's name in the calls of a meeting. The calls of running nodes have another one.
const NO_CLUSTER: &str = "";

/// Why a meeting has ended early.
#[derive(Debug, thiserror::Error)]
pub enum MeetingError {
    /// The seed at this address has failed, or has started again.
    #[error("the command on node {0} has ended: see its output, and then run the command again on all nodes")]
    Left(String),
    /// Something else than a meeting of this release answers at this address.
    #[error("{0} runs a node, another command or another release: stop it, or correct the list of addresses")]
    Occupied(String),
    /// The list of seeds does not name this process exactly once.
    #[error("exactly one of the addresses must lead to this machine: correct `seeds`, --survivors or `raft_listen`")]
    NoSeed,
    /// The nodes at these addresses have ended their roll call without this one.
    #[error("the nodes {} have begun without this one: see their output", .0.join(","))]
    LeftOut(Vec<String>),
}

/// What a seed shows.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Note {
    /// Random id of the process.
    run: Uuid,
    /// The values of the last two steps, by step. No seed is further behind.
    values: BTreeMap<u64, Value>,
    has_left: bool,
    /// `None` if the seeds were given.
    roll: Option<Roll>,
}

/// A part of the bytes that one seed hands out. The exchange is plain TCP, so it is encrypted.
#[derive(Serialize, Deserialize)]
struct Parcel {
    nonce: [u8; NONCE_LEN],
    /// The encrypted bytes, in Base64.
    sealed: String,
}

/// One seed's part in a meeting.
pub struct Meeting {
    seeds: Vec<String>,
    key: Key,
    own: watch::Sender<Arc<Note>>,
    /// The processes that have answered in the first step, in the order of the seeds.
    runs: Vec<Uuid>,
    /// Whether a running node is no mistake, because its own command will stop it.
    awaits_nodes: bool,
    _server: JoinSet<()>,
}

impl Meeting {
    /// Begins to answer on the Raft port. Without `seeds`, [`Self::call_roll`] must find them.
    ///
    /// # Errors
    /// The port is taken.
    pub async fn open(seeds: Vec<String>, listen: SocketAddr, secret: Option<&Secret>) -> Result<Meeting, BirthError> {
        Ok(Meeting::on(exchange::bind(listen).await?, seeds, secret))
    }

    fn on(listener: TcpListener, seeds: Vec<String>, secret: Option<&Secret>) -> Meeting {
        let (key, roll) = (Key::new(secret), seeds.is_empty().then(Roll::default));
        let (own, notes) =
            watch::channel(Arc::new(Note { run: Uuid::new_v4(), values: BTreeMap::new(), has_left: false, roll }));
        let (mut server, served_key, called) = (JoinSet::new(), key.clone(), own.clone());
        server.spawn(async move {
            let take_call = move |_, answer| roll_call::take_call(&called, answer);
            exchange::serve(&listener, NO_CLUSTER, &served_key, notes, take_call).await;
        });
        Meeting { seeds, key, own, runs: Vec::new(), awaits_nodes: false, _server: server }
    }

    /// Whether a cluster secret protects the meeting.
    pub fn has_secret(&self) -> bool {
        self.key.has_secret
    }

    /// Lets the first step wait for a seed whose node still runs.
    pub fn await_running_nodes(&mut self) {
        self.awaits_nodes = true;
    }

    /// Takes the next step, and returns the values of all seeds in their order. `tell` gets a
    /// sentence for each new reason to wait. The first step waits until all seeds have started.
    ///
    /// # Errors
    /// [`MeetingError`] if a seed has left, or runs something else.
    pub async fn share<T: Serialize + DeserializeOwned>(
        &mut self,
        value: &T,
        tell: impl Fn(String),
    ) -> Result<Vec<T>, MeetingError> {
        let step = self.own.borrow().values.last_key_value().map_or(0, |(last, _)| last + 1);
        self.own.send_modify(|own| {
            let values = &mut Arc::make_mut(own).values;
            values.retain(|shown, _| shown + 1 == step);
            values.insert(step, serde_json::to_value(value).expect("the keys of a value are strings"));
        });
        let mut values = Vec::new();
        for (at, seed) in self.seeds.iter().enumerate() {
            let mut note = self.await_step(seed, self.runs.get(at), step, &tell).await?;
            if step == 0 {
                self.runs.push(note.run);
            }
            values.push(
                serde_json::from_value(note.values.remove(&step).unwrap_or_default())
                    .map_err(|_| MeetingError::Occupied(seed.clone()))?,
            );
        }
        Ok(values)
    }

    /// Passes the `bytes` of the seed at position `from` to all seeds, in as many steps as they
    /// need. The other seeds' `bytes` are ignored.
    ///
    /// # Errors
    /// As [`Self::share`].
    pub async fn hand_out(
        &mut self,
        from: usize,
        bytes: &[u8],
        tell: impl Fn(String),
    ) -> Result<Vec<u8>, MeetingError> {
        let key = self.key.for_parcels();
        let seal = |part: &[u8]| {
            let (nonce, mut part) = (rand::random(), part.to_vec());
            let sealed = key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut part);
            sealed.expect("a parcel is small");
            Parcel { nonce, sealed: BASE64.encode(part) }
        };
        let open = |parcel: Parcel| {
            let mut part = BASE64.decode(parcel.sealed).ok()?;
            let opened = key.open_in_place(Nonce::assume_unique_for_key(parcel.nonce), Aad::empty(), &mut part);
            opened.ok().map(|part| part.to_vec())
        };
        let own_bytes = if self.place()? == from { bytes } else { &[] };
        let (mut parcels, mut received) = (own_bytes.chunks(PARCEL_BYTES).map(seal), Vec::new());
        while let Some(parcel) = self.share(&parcels.next(), &tell).await?.into_iter().nth(from).flatten() {
            received.extend(open(parcel).ok_or_else(|| MeetingError::Occupied(self.seeds[from].clone()))?);
        }
        Ok(received)
    }

    async fn await_step(
        &self,
        seed: &str,
        run: Option<&Uuid>,
        step: u64,
        tell: &impl Fn(String),
    ) -> Result<Note, MeetingError> {
        let (mut heard, mut told) = (Instant::now(), String::new());
        let left = || Err(MeetingError::Left(seed.to_owned()));
        loop {
            let sentence = match self.ask(seed).await {
                Ok(None) if self.awaits_nodes && run.is_none() => waiting_for_stop(seed),
                Ok(None) => return Err(MeetingError::Occupied(seed.to_owned())),
                Ok(Some(note)) if run.is_some_and(|run| *run != note.run) => return left(),
                Ok(Some(note)) if note.values.contains_key(&step) => return Ok(note),
                Ok(Some(note)) if note.has_left => return left(),
                Ok(Some(_)) => {
                    heard = Instant::now();
                    told.clone()
                }
                Err(_) if run.is_some() && heard.elapsed() >= SILENCE_MAX => return left(),
                Err(silence) => waiting_for_answer(seed, &silence),
            };
            if sentence != told {
                told.clone_from(&sentence);
                tell(sentence);
            }
            sleep(PAUSE).await;
        }
    }

    async fn ask(&self, seed: &str) -> Result<Option<Note>, Silence> {
        exchange::ask_json(seed, &self.key).await.map(|json| serde_json::from_slice(&json).ok())
    }

    /// Returns this process's position among the seeds, after the first step.
    ///
    /// # Errors
    /// [`MeetingError::NoSeed`].
    pub fn place(&self) -> Result<usize, MeetingError> {
        let own = self.own.borrow().run;
        match Vec::from_iter((0..self.runs.len()).filter(|at| self.runs[*at] == own))[..] {
            [place] => Ok(place),
            _ => Err(MeetingError::NoSeed),
        }
    }

    /// Ends this seed's part, once the others have left too or have had the time to.
    pub async fn leave(self) {
        self.own.send_modify(|own| Arc::make_mut(own).has_left = true);
        let others_leave = async {
            for seed in &self.seeds {
                while self.ask(seed).await.is_ok_and(|note| note.is_some_and(|note| !note.has_left)) {
                    sleep(PAUSE).await;
                }
            }
        };
        let _ = timeout(FAREWELL_MAX, others_leave).await;
    }
}

fn waiting_for_stop(seed: &str) -> String {
    format!("waiting for node {seed}, which still runs: run the same command there")
}

fn waiting_for_answer(seed: &str, silence: &Silence) -> String {
    match silence {
        Silence::Unreachable(why) => format!("waiting for node {seed} ({why}): run the same command there"),
        _ => format!("node {seed} {silence}"),
    }
}
