//! Decides which AppRole logins cannot cause Vault's user lockout (INV-CRYPT-7).
//!
//! By default, Vault locks a role for 15 minutes after 5 failed logins from any clients. It resets
//! its counter after a successful login, or 15 minutes after the last failure. A backoff in each
//! process is therefore not enough, and all nodes keep a copy of that counter in one document. A
//! login counts as failed from before it is sent until its outcome is known.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// One less than Vault's default `lockout_threshold`.
const FAILURES_MAX: usize = 4;

/// The limit for each of two kinds of failed logins: those with secret IDs that worked before, and
/// all others. Neither kind can use up all attempts. So a wrong secret ID cannot block healthy
/// nodes, and an expired secret ID cannot block its replacement.
const FAILURES_OF_KIND_MAX: usize = FAILURES_MAX - 1;

/// Vault's default `lockout_counter_reset`, and a minute for slow requests and clock skew.
const RESET_SECONDS: u64 = 16 * 60;

/// Other logins wait at most this long for a login that is in flight, because the node that sent it
/// may have crashed.
const IN_FLIGHT_SECONDS: u64 = 8;

/// The most secret IDs whose last outcome is kept. Each node may have its own.
const SECRETS_MAX: usize = 256;

/// The logins to one role. Secret IDs appear as fingerprints, and times are Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LoginHistory {
    /// The logins that Vault may have counted as failed, the oldest first.
    counted: Vec<LoginAttempt>,
    secrets: BTreeMap<String, LastOutcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LoginAttempt {
    id: u64,
    at: u64,
    worked_before: bool,
    is_in_flight: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct LastOutcome {
    at: u64,
    is_accepted: bool,
}

/// Whether a login may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginDecision {
    Granted,
    /// Another login is in flight.
    Busy,
    /// Vault has rejected this secret ID.
    Rejected {
        wait_seconds: u64,
    },
    /// Too many other logins have failed.
    Exhausted {
        wait_seconds: u64,
    },
}

/// The result of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginOutcome {
    Accepted,
    Rejected,
    /// It failed for a reason that Vault does not count, such as a role that is locked already.
    NotCounted,
    /// No response from Vault arrived.
    Unknown,
}

impl LoginHistory {
    /// Counts the login `id` if it may be sent. Calling it again with the same `id` counts it once.
    pub(super) fn begin(&mut self, id: u64, secret: &str, now: u64) -> LoginDecision {
        // Time is measured in either direction, so that a wrong clock cannot block logins forever.
        let remaining = |at: u64| RESET_SECONDS.saturating_sub(now.abs_diff(at));
        self.counted.retain(|attempt| attempt.id != id);
        let wait_seconds = self.counted.iter().map(|it| remaining(it.at)).max().unwrap_or(0);
        if wait_seconds == 0 {
            self.counted.clear();
        }
        let last = self.secrets.get(secret);
        if let Some(rejection) = last.filter(|last| !last.is_accepted) {
            let wait_seconds = wait_seconds.max(remaining(rejection.at));
            if wait_seconds > 0 {
                return LoginDecision::Rejected { wait_seconds };
            }
        }
        if self.counted.iter().any(|it| it.is_in_flight && now.abs_diff(it.at) < IN_FLIGHT_SECONDS)
        {
            return LoginDecision::Busy;
        }
        let worked_before = last.is_some_and(|last| last.is_accepted);
        let of_kind = self.counted.iter().filter(|it| it.worked_before == worked_before).count();
        if self.counted.len() >= FAILURES_MAX || of_kind >= FAILURES_OF_KIND_MAX {
            return LoginDecision::Exhausted { wait_seconds };
        }
        self.counted.push(LoginAttempt { id, at: now, worked_before, is_in_flight: true });
        LoginDecision::Granted
    }

    /// Records the outcome of the login `id`.
    pub(super) fn finish(&mut self, id: u64, secret: &str, outcome: LoginOutcome, now: u64) {
        if let Some(index) = self.counted.iter().position(|attempt| attempt.id == id) {
            let attempt = &mut self.counted[index];
            attempt.is_in_flight = false;
            attempt.at = now;
            match outcome {
                LoginOutcome::Accepted => drop(self.counted.drain(..=index)),
                LoginOutcome::Rejected => {}
                LoginOutcome::Unknown if !attempt.worked_before => {}
                // A bad network must not keep nodes with a working secret ID out for 16 minutes.
                LoginOutcome::Unknown | LoginOutcome::NotCounted => {
                    self.counted.retain(|it| it.id != id);
                }
            }
        }
        if matches!(outcome, LoginOutcome::Accepted | LoginOutcome::Rejected) {
            let is_accepted = outcome == LoginOutcome::Accepted;
            self.secrets.insert(secret.to_owned(), LastOutcome { at: now, is_accepted });
        }
        if self.secrets.len() > SECRETS_MAX {
            let oldest = self.secrets.values().map(|last| last.at).min();
            self.secrets.retain(|_, last| Some(last.at) != oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A history, and Vault's counter with its default settings.
    #[derive(Default)]
    struct Model {
        history: LoginHistory,
        now: u64,
        sent: u64,
        failures: u32,
        failed_at: u64,
    }

    impl Model {
        /// Returns whether the login was sent. Without an outcome, it fails and its node crashes.
        fn log_in(&mut self, secret: &str, outcome: Option<LoginOutcome>) -> bool {
            self.now += 10;
            if self.history.begin(self.now, secret, self.now) != LoginDecision::Granted {
                return false;
            }
            self.sent += 1;
            if outcome == Some(LoginOutcome::Accepted) {
                self.failures = 0;
            } else {
                let is_reset = self.now > self.failed_at + 15 * 60;
                self.failures = if is_reset { 1 } else { self.failures + 1 };
                self.failed_at = self.now;
                assert!(self.failures < 5, "the role is locked");
            }
            if let Some(outcome) = outcome {
                self.history.finish(self.now, secret, outcome, self.now);
            }
            true
        }
    }

    /// INV-CRYPT-7.
    #[test]
    fn a_day_of_wrong_secrets_neither_locks_the_role_nor_blocks_a_healthy_node() {
        for outcome in [Some(LoginOutcome::Rejected), Some(LoginOutcome::Unknown), None] {
            for secrets in [1, 2, 30] {
                let mut model = Model::default();
                model.log_in("good", Some(LoginOutcome::Accepted));
                for step in 0..8640 {
                    model.log_in(&format!("wrong {}", step % secrets), outcome);
                    assert!(step % 5000 != 0 || model.log_in("good", Some(LoginOutcome::Accepted)));
                }
                assert!((80..300).contains(&model.sent), "{} logins", model.sent);
            }
        }
    }

    #[test]
    fn expired_secrets_leave_an_attempt_for_their_replacement() {
        let mut model = Model::default();
        for outcome in [LoginOutcome::Accepted, LoginOutcome::Rejected] {
            for node in 0..8 {
                model.log_in(&format!("old {node}"), Some(outcome));
            }
        }
        assert!(
            (0..8).all(|node| model.log_in(&format!("new {node}"), Some(LoginOutcome::Accepted)))
        );
    }

    #[test]
    fn concurrent_logins_wait_for_the_first_and_share_its_rejection() {
        let mut history = LoginHistory::default();
        assert_eq!(history.begin(1, "a", 100), LoginDecision::Granted);
        assert_eq!(history.begin(2, "a", 100), LoginDecision::Busy);
        history.finish(1, "a", LoginOutcome::Rejected, 101);
        assert_eq!(history.begin(2, "a", 101), LoginDecision::Rejected { wait_seconds: 960 });
    }
}
