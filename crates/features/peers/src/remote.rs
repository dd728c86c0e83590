//! One peer, as its clients on this machine see it.
//!
//! A peer cannot be called slow by a fixed time, because it may itself wait for a slow store. So
//! now and then a *trial* asks another source for the range that the peer is sending.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::{BufMut as _, Bytes};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Notify,
    time::{sleep, timeout},
};

use crate::{
    limits::{
        BLOCK_TIMEOUT, FAULTS_MAX, IDLE_CONNECTIONS_MAX, IDLE_TIMEOUT, PASSED_OVER_MIN,
        SILENCE_MAX, STALL_MAX, TRIAL_BYTES, TRIAL_PAUSE_SECONDS,
    },
    messages::PeerBytes,
    seams::{PeerHost, PeerStream},
    wire::{
        ABSENT, BLOCK, BlockCipher, BlockRequest, GREETING_BYTES, PeerSession, TAG_BYTES, WAITING,
    },
};

/// How often a request checks whether the trial of another one has ended.
const TRIAL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Why a peer is passed over.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerFault {
    Unreachable,
    Silent,
    Slow,
    Wrong,
}

/// Checks a block and keeps it; `false` if it is wrong.
pub(crate) type BlockCheck<'a> = dyn Fn(u64, Bytes) -> bool + Send + Sync + 'a;

pub(crate) struct RemotePeer {
    pub(crate) address: SocketAddr,
    clock: Arc<dyn Clock>,
    state: Mutex<RemoteState>,
    passed_over: Notify,
}

/// The times are monotonic.
#[derive(Default)]
struct RemoteState {
    /// Each with the time of its last use.
    idle: Vec<(PeerConnection, Duration)>,
    used_at: Duration,
    heard_at: Duration,
    block_at: Duration,
    received_bytes: u64,
    fault: Option<(PeerFault, Duration)>,
    fault_count: u32,
    has_trial: bool,
    trial_ended_at: Duration,
    /// The trials that have not shown it to be slow.
    passed_trials: usize,
    /// The bytes of the trials that it has lost in a row, and its own bytes when they began.
    losses: Option<(u64, u64)>,
}

struct PeerConnection {
    stream: Box<dyn PeerStream>,
    session: PeerSession,
}

/// A running trial. The peer has passed it, unless [`Self::finish`] is called.
pub(crate) struct PeerTrial<'a> {
    peer: &'a RemotePeer,
    /// Rises with each passed trial, so that all other sources get their turn.
    pub(crate) number: usize,
    received_before: u64,
    is_lost: bool,
}

impl RemotePeer {
    pub(crate) fn new(address: SocketAddr, clock: Arc<dyn Clock>) -> Self {
        let now = Duration::from_micros(clock.monotonic_micros());
        let state = RemoteState { used_at: now, trial_ended_at: now, ..RemoteState::default() };
        Self { address, clock, state: state.into(), passed_over: Notify::new() }
    }

    fn now(&self) -> Duration {
        Duration::from_micros(self.clock.monotonic_micros())
    }

    /// Why it is passed over at present.
    pub(crate) fn fault(&self) -> Option<PeerFault> {
        self.state.lock().fault.filter(|(_, until)| self.now() < *until).map(|(fault, _)| fault)
    }

    /// Closes old connections, and returns whether anything is worth remembering.
    pub(crate) fn tidy_up(&self) -> bool {
        let now = self.now();
        let mut state = self.state.lock();
        state.idle.retain(|(_, since)| now < *since + IDLE_TIMEOUT);
        now < state.used_at + PASSED_OVER_MIN * (2 << FAULTS_MAX)
    }

    /// Passes the blocks of `request` to `check`, as far as the peer has them. A fault makes all
    /// requests to this peer end.
    pub(crate) async fn ask(
        &self,
        host: &dyn PeerHost,
        (request, key): (BlockRequest, PeerBytes),
        check: &BlockCheck<'_>,
    ) {
        let passed_over = self.passed_over.notified();
        if self.fault().is_some() {
            return;
        }
        let began = self.now();
        {
            let mut state = self.state.lock();
            // A trial is not due because the peer was not needed.
            if began > state.used_at.max(state.heard_at) + STALL_MAX {
                state.trial_ended_at = began;
            }
            state.used_at = began;
        }
        let outcome = tokio::select! {
            biased;
            outcome = self.exchange(host, &request, &key, check) => outcome,
            () = passed_over => Ok(()),
            () = self.silence_since(began) => Err(PeerFault::Silent),
        };
        if let Err(fault) = outcome {
            self.pass_over(fault);
        }
    }

    async fn exchange(
        &self,
        host: &dyn PeerHost,
        request: &BlockRequest,
        key: &PeerBytes,
        check: &BlockCheck<'_>,
    ) -> Result<(), PeerFault> {
        let beginning = timeout(BLOCK_TIMEOUT, self.begin(host, request, key));
        let (mut connection, cipher, first) = beginning.await.map_err(|_| PeerFault::Silent)??;
        let mut first = Some(first);
        for number in request.blocks.clone() {
            let length = request.content.block_length(number);
            let reading = self.read_block(&mut *connection.stream, first.take(), length);
            let sealed = timeout(BLOCK_TIMEOUT, reading).await.map_err(|_| PeerFault::Slow)??;
            let Some(sealed) = sealed else { break };
            if !cipher.open(number, sealed).is_some_and(|block| check(number, block.into())) {
                return Err(PeerFault::Wrong);
            }
            let mut state = self.state.lock();
            state.received_bytes += length as u64;
            state.block_at = self.now();
        }
        let mut state = self.state.lock();
        if state.fault.is_some_and(|(fault, _)| fault == PeerFault::Unreachable) {
            // It has only restarted.
            state.fault_count = 0;
        }
        if state.idle.len() < IDLE_CONNECTIONS_MAX {
            state.idle.push((connection, self.now()));
        }
        Ok(())
    }

    /// Sends a request, and reads the first byte of the response. An old connection may be closed.
    async fn begin(
        &self,
        host: &dyn PeerHost,
        request: &BlockRequest,
        key: &PeerBytes,
    ) -> Result<(PeerConnection, BlockCipher, u8), PeerFault> {
        loop {
            let idle = self.state.lock().idle.pop();
            let is_new = idle.is_none();
            let mut connection = match idle {
                Some((connection, _)) => connection,
                None => self.connect(host).await?,
            };
            let (bytes, cipher) = connection.session.sign(request, key);
            let first = match connection.stream.write_all(&bytes).await {
                Ok(()) => self.read(&mut *connection.stream, 1).await,
                Err(_) => Err(PeerFault::Unreachable),
            };
            if is_new || first.is_ok() {
                return Ok((connection, cipher, first?[0]));
            }
        }
    }

    /// Nothing is sent to a server that does not greet as a cache.
    async fn connect(&self, host: &dyn PeerHost) -> Result<PeerConnection, PeerFault> {
        let mut stream = host.connect(self.address).await.map_err(|_| PeerFault::Unreachable)?;
        let greeting = self.read(&mut *stream, GREETING_BYTES).await?;
        let session = PeerSession::of_client(&greeting).ok_or(PeerFault::Unreachable)?;
        Ok(PeerConnection { stream, session })
    }

    /// A sealed block; `None` if it is absent. `kind` is the first byte, if that was read.
    async fn read_block(
        &self,
        stream: &mut dyn PeerStream,
        mut kind: Option<u8>,
        length: usize,
    ) -> Result<Option<Vec<u8>>, PeerFault> {
        loop {
            match kind {
                None | Some(WAITING) => kind = Some(self.read(stream, 1).await?[0]),
                Some(BLOCK) => return self.read(stream, length + TAG_BYTES).await.map(Some),
                Some(ABSENT) => return Ok(None),
                Some(_) => return Err(PeerFault::Wrong),
            }
        }
    }

    async fn read(&self, stream: &mut dyn PeerStream, length: usize) -> Result<Vec<u8>, PeerFault> {
        let mut bytes = Vec::with_capacity(length).limit(length);
        while bytes.has_remaining_mut() {
            if !stream.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
                return Err(PeerFault::Unreachable);
            }
            self.state.lock().heard_at = self.now();
        }
        Ok(bytes.into_inner())
    }

    /// Time is counted in steps, so that a pause of this process is not blamed on the peer.
    async fn silence_since(&self, began: Duration) {
        const STEPS: u32 = 8;
        let mut heard_at = began;
        let mut silent_steps = 0;
        while silent_steps < STEPS {
            sleep(SILENCE_MAX / STEPS).await;
            let last = self.state.lock().heard_at;
            silent_steps = if last > heard_at { 0 } else { silent_steps + 1 };
            heard_at = heard_at.max(last);
        }
    }

    fn pass_over(&self, fault: PeerFault) {
        if self.fault().is_some() {
            return;
        }
        let mut state = self.state.lock();
        let count = if fault == PeerFault::Wrong { FAULTS_MAX } else { state.fault_count };
        let pause = PASSED_OVER_MIN * (1 << count);
        state.fault = Some((fault, self.now() + pause));
        state.fault_count = FAULTS_MAX.min(count + 1);
        state.losses = None;
        state.idle.clear();
        drop(state);
        tracing::warn!(
            "the peer {} {}; it is passed over for {pause:?}",
            self.address,
            fault.text()
        );
        self.passed_over.notify_waiters();
    }

    /// Waits until a trial is due, for a request that is about to begin or has begun.
    pub(crate) async fn next_trial(&self) -> PeerTrial<'_> {
        let began = self.now();
        loop {
            let pause = match self.time_to_trial(began) {
                Ok(trial) => return trial,
                Err(pause) => pause,
            };
            sleep(pause).await;
        }
    }

    fn time_to_trial(&self, began: Duration) -> Result<PeerTrial<'_>, Duration> {
        let mut state = self.state.lock();
        let pause = TRIAL_PAUSE_SECONDS[state.passed_trials.min(TRIAL_PAUSE_SECONDS.len() - 1)];
        let regular = state.trial_ended_at + Duration::from_secs(pause);
        let stalled = began.max(state.block_at).max(state.trial_ended_at) + STALL_MAX;
        let left = regular.min(stalled).saturating_sub(self.now());
        if state.has_trial {
            return Err(TRIAL_CHECK_INTERVAL);
        } else if state.losses.is_none() && !left.is_zero() {
            return Err(left);
        }
        state.has_trial = true;
        let received_before = state.received_bytes;
        Ok(PeerTrial { peer: self, number: state.passed_trials, received_before, is_lost: false })
    }
}

impl PeerTrial<'_> {
    /// Records that the other source has brought `bytes` before the peer has.
    pub(crate) fn finish(mut self, bytes: u64) {
        let mut state = self.peer.state.lock();
        let (lost_bytes, received_before) = state.losses.unwrap_or((0, self.received_before));
        let lost_bytes = lost_bytes + bytes;
        // The next trial begins at once, so a source that fails at once must end the series.
        self.is_lost = bytes > 0 && lost_bytes > 2 * (state.received_bytes - received_before);
        state.losses = Some((lost_bytes, received_before));
        drop(state);
        if self.is_lost && lost_bytes >= TRIAL_BYTES {
            self.peer.pass_over(PeerFault::Slow);
        }
    }
}

impl Drop for PeerTrial<'_> {
    fn drop(&mut self) {
        let mut state = self.peer.state.lock();
        state.has_trial = false;
        state.trial_ended_at = self.peer.now();
        if !self.is_lost {
            state.losses = None;
            state.passed_trials += 1;
        }
    }
}

impl PeerFault {
    pub(crate) const fn text(self) -> &'static str {
        match self {
            Self::Unreachable => "is unreachable",
            Self::Silent => "does not respond",
            Self::Slow => "is slow",
            Self::Wrong => "has sent wrong bytes",
        }
    }
}
