//! The sessions that peers have opened with this node, and the protection against replays
//! (INV-FAB-3). The number of sessions is limited: a peer whose session was evicted opens a new
//! one.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use holdfast_types::limits;

use crate::{
    shared_settings::describe_difference,
    wire::auth::{AuthError, CallKey, check_clock},
};

/// The most sessions, enough for hundreds of nodes with several sessions each. Beyond this limit,
/// the least recently used session is evicted.
const SESSIONS_MAX: usize = 4096;

/// The most handshake nonces that are stored. A nonce expires once it is older than the allowed
/// clock skew. While the table is full, new handshakes are refused, because evicting a nonce early
/// would allow a replay of its handshake.
const HANDSHAKES_MAX: usize = 65_536;

/// The requests of a session may arrive out of order by this many numbers, and older numbers are
/// refused. A session never has that many requests in flight.
const WINDOW_CALLS: u64 = 65_536;

/// The process that opened a session. Each open *exchange* (stream of calls) or stream of shard
/// reads holds a reference to this value, so the reference count shows whether the peer is
/// connected.
#[derive(Debug, Default)]
pub struct SessionPeer {
    /// The name that it reports.
    pub name: String,
    /// The protocol version that was agreed.
    pub protocol: u32,
    /// The shared settings whose values differ from this node's.
    pub differing_settings: Vec<&'static str>,
}

/// One session, and the request numbers that it has used.
struct ServerSession {
    key: CallKey,
    peer: Arc<SessionPeer>,
    /// The highest number seen.
    highest: u64,
    /// A bitmap of the numbers seen in (highest - window, highest]. Number `n` is at bit
    /// `n % WINDOW_CALLS`. The bitmap is allocated at the session's first request.
    seen: Vec<u64>,
    last_used: u64,
}

/// All sessions of this process.
#[derive(Default)]
pub struct Sessions {
    open: HashMap<u128, ServerSession>,
    /// Nonces of handshakes, with the sender's time.
    handshakes: HashMap<[u8; 16], u64>,
    uses: u64,
}

impl Sessions {
    /// Admits a handshake, unless its nonce was seen before.
    ///
    /// # Errors
    /// [`AuthError::Skewed`] if the clocks differ too much. [`AuthError::Replayed`] if the nonce is
    /// known, or the table of nonces is full.
    pub(crate) fn admit_handshake(
        &mut self,
        now_micros: u64,
        sent_micros: u64,
        nonce: [u8; 16],
    ) -> Result<(), AuthError> {
        check_clock(now_micros, sent_micros)?;
        if self.handshakes.len() >= HANDSHAKES_MAX {
            let oldest = now_micros.saturating_sub(limits::CLOCK_SKEW_MICROS_MAX);
            self.handshakes.retain(|_, sent| *sent >= oldest);
        }
        let room = self.handshakes.len() < HANDSHAKES_MAX;
        if !room || self.handshakes.insert(nonce, sent_micros).is_some() {
            return Err(AuthError::Replayed);
        }
        Ok(())
    }

    /// Opens a session.
    pub fn open(&mut self, session: u128, key: CallKey, peer: SessionPeer) {
        if self.open.len() >= SESSIONS_MAX {
            let stalest = self.open.iter().min_by_key(|(_, s)| s.last_used).map(|(id, _)| *id);
            if let Some(stalest) = stalest {
                self.open.remove(&stalest);
            }
        }
        self.uses += 1;
        let session_state = ServerSession {
            key,
            peer: Arc::new(peer),
            highest: 0,
            seen: Vec::new(),
            last_used: self.uses,
        };
        self.open.insert(session, session_state);
    }

    /// The process that opened a session.
    pub(crate) fn peer(&self, session: u128) -> Result<Arc<SessionPeer>, AuthError> {
        self.open.get(&session).map(|state| state.peer.clone()).ok_or(AuthError::UnknownSession)
    }

    /// The names of the peers that have an exchange or a read stream open.
    pub(crate) fn connected(&self) -> BTreeSet<String> {
        let peers = self.open.values().map(|state| &state.peer);
        peers.filter(|peer| Arc::strong_count(peer) > 1).map(|peer| peer.name.clone()).collect()
    }

    /// A warning for each connected gateway whose shared settings differ. Only nodes have URLs as
    /// their names.
    pub(crate) fn gateway_warnings(&self) -> BTreeSet<String> {
        let peers = self.open.values().map(|state| &state.peer);
        let gateways = peers.filter(|it| Arc::strong_count(it) > 1 && !it.name.contains("://"));
        gateways.filter_map(|it| describe_difference(&it.name, &it.differing_settings)).collect()
    }

    /// The names of the peers below version `protocol` that have an exchange or a read stream open.
    pub(crate) fn connected_below(&self, protocol: u32) -> Vec<String> {
        let peers = self.open.values().map(|state| &state.peer);
        let older = peers.filter(|peer| peer.protocol < protocol && Arc::strong_count(peer) > 1);
        older.map(|peer| peer.name.clone()).collect()
    }

    /// The key that signs call `number` of a session.
    ///
    /// # Errors
    /// [`AuthError::UnknownSession`]; [`AuthError::Replayed`] if the number was already admitted,
    /// or is too old.
    pub fn key(&self, session: u128, number: u64) -> Result<CallKey, AuthError> {
        let state = self.open.get(&session).ok_or(AuthError::UnknownSession)?;
        if state.may_admit(number) { Ok(state.key.clone()) } else { Err(AuthError::Replayed) }
    }

    /// Admits call `number` of a session once (INV-FAB-3). The caller has verified the signature.
    ///
    /// # Errors
    /// [`AuthError::Replayed`], [`AuthError::UnknownSession`].
    pub(crate) fn admit_call(&mut self, session: u128, number: u64) -> Result<(), AuthError> {
        self.uses += 1;
        let state = self.open.get_mut(&session).ok_or(AuthError::UnknownSession)?;
        state.last_used = self.uses;
        if state.admit(number) { Ok(()) } else { Err(AuthError::Replayed) }
    }
}

impl ServerSession {
    fn may_admit(&self, number: u64) -> bool {
        if number == 0 || number.saturating_add(WINDOW_CALLS) <= self.highest {
            return false;
        }
        let (word, bit) = slot(number);
        number > self.highest || self.seen.get(word).is_none_or(|seen| seen & bit == 0)
    }

    fn admit(&mut self, number: u64) -> bool {
        if !self.may_admit(number) {
            return false;
        }
        if self.seen.is_empty() {
            self.seen = vec![0; (WINDOW_CALLS / 64) as usize];
        }
        if number > self.highest {
            self.forget_up_to(number);
        }
        let (word, bit) = slot(number);
        self.seen[word] |= bit;
        true
    }

    /// Moves the window up to `number`, and clears the bits that are reused for the new numbers.
    fn forget_up_to(&mut self, number: u64) {
        if number - self.highest >= WINDOW_CALLS {
            self.seen.fill(0);
        } else {
            for passed in self.highest + 1..=number {
                let (word, bit) = slot(passed);
                self.seen[word] &= !bit;
            }
        }
        self.highest = number;
    }
}

const fn slot(number: u64) -> (usize, u64) {
    let at = number % WINDOW_CALLS;
    ((at / 64) as usize, 1 << (at % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.open(7, CallKey::of_secret(b"secret"), SessionPeer::default());
        sessions
    }

    /// Each call number is admitted once, in any order within the window.
    #[test]
    fn each_call_is_admitted_once_and_old_ones_never() {
        let mut sessions = sessions();
        let replayed = Err(AuthError::Replayed);
        for number in [3, 1, 2, 1000, 999, WINDOW_CALLS, WINDOW_CALLS + 500, 10 * WINDOW_CALLS] {
            assert!(sessions.key(7, number).is_ok(), "{number}");
            assert_eq!(sessions.admit_call(7, number), Ok(()), "{number}");
            assert_eq!(sessions.admit_call(7, number), replayed, "{number} again");
            assert_eq!(sessions.key(7, number).err(), Some(AuthError::Replayed));
        }
        let highest = 10 * WINDOW_CALLS;
        assert_eq!(sessions.admit_call(7, highest - WINDOW_CALLS), replayed);
        assert_eq!(sessions.admit_call(7, highest - WINDOW_CALLS + 1), Ok(()));
        assert_eq!(sessions.admit_call(7, 0), replayed);
        assert_eq!(sessions.admit_call(8, 1), Err(AuthError::UnknownSession));
    }

    #[test]
    fn a_handshake_is_admitted_once_and_only_in_time() {
        let mut sessions = sessions();
        let now = 10 * limits::CLOCK_SKEW_MICROS_MAX;
        assert_eq!(sessions.admit_handshake(now, now, [1; 16]), Ok(()));
        assert_eq!(sessions.admit_handshake(now, now, [1; 16]), Err(AuthError::Replayed));
        let late = sessions.admit_handshake(now, now / 2, [2; 16]);
        assert!(matches!(late, Err(AuthError::Skewed { .. })));
    }

    /// A flood of handshakes neither grows memory without limit nor permits replays. Once the table
    /// is full, new handshakes are refused until the old ones have expired.
    #[test]
    fn a_flood_of_handshakes_is_bounded_and_passes() {
        let mut sessions = Sessions::default();
        for n in 0..HANDSHAKES_MAX as u128 {
            assert_eq!(sessions.admit_handshake(0, 0, n.to_be_bytes()), Ok(()));
        }
        let nonce = u128::MAX.to_be_bytes();
        assert_eq!(sessions.admit_handshake(0, 0, nonce), Err(AuthError::Replayed));
        let later = limits::CLOCK_SKEW_MICROS_MAX + 1;
        assert_eq!(sessions.admit_handshake(later, later, nonce), Ok(()));
        assert_eq!(sessions.handshakes.len(), 1);
    }

    #[test]
    fn the_session_unused_for_longest_makes_room() {
        let mut sessions = sessions();
        for id in 100..100 + SESSIONS_MAX as u128 - 1 {
            sessions.open(id, CallKey::of_secret(b"secret"), SessionPeer::default());
        }
        assert_eq!(sessions.admit_call(7, 1), Ok(()));
        sessions.open(1, CallKey::of_secret(b"secret"), SessionPeer::default());
        assert_eq!(sessions.open.len(), SESSIONS_MAX);
        assert!(sessions.key(7, 2).is_ok() && sessions.key(100, 2).is_err());
    }
}
