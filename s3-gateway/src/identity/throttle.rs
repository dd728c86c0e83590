//! The rate limit for failed sign-ins.
//!
//! Failures count by client address, never by access key alone: otherwise anybody could lock root
//! out. An attempt counts before it is verified, so concurrent guesses are limited too.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    net::{IpAddr, Ipv6Addr},
};

use parking_lot::Mutex;

/// Failures are forgotten this long after a client's first one.
const WINDOW_MICROS: u64 = 60_000_000;

/// The most failures that one client may have with one access key within [`WINDOW_MICROS`].
const PER_KEY_MAX: usize = 5;

/// The most failures that one client may have with all access keys together within
/// [`WINDOW_MICROS`]. It is higher because many users may share the address of a proxy.
const PER_CLIENT_MAX: usize = 30;

/// The most clients whose failures are tracked at a time.
const CLIENTS_MAX: usize = 16_384;

struct FailureWindow {
    ends_micros: u64,
    /// A hash of the access key of each failure.
    failures: Vec<u64>,
}

/// The recent failures of each client at this node.
#[derive(Default)]
pub struct SignInThrottle {
    clients: Mutex<HashMap<IpAddr, FailureWindow>>,
    hasher: RandomState,
}

impl SignInThrottle {
    /// Admits a sign-in attempt, and counts it as a failure until [`Self::refund`] is called. If a
    /// limit is reached, the error is the number of seconds to wait.
    pub fn admit(&self, client: IpAddr, access_key: &str, now: u64) -> Result<(), u64> {
        let client = client_prefix(client);
        let key = self.hasher.hash_one(access_key);
        let mut clients = self.clients.lock();
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, window| now < window.ends_micros);
        }
        if clients.len() >= CLIENTS_MAX && !clients.contains_key(&client) {
            return Err(WINDOW_MICROS / 1_000_000);
        }
        let fresh = || FailureWindow { ends_micros: now + WINDOW_MICROS, failures: Vec::new() };
        let window = clients.entry(client).or_insert_with(fresh);
        if now >= window.ends_micros {
            *window = fresh();
        }
        let with_key = window.failures.iter().filter(|failed| **failed == key).count();
        if with_key >= PER_KEY_MAX || window.failures.len() >= PER_CLIENT_MAX {
            return Err((window.ends_micros - now).div_ceil(1_000_000));
        }
        window.failures.push(key);
        Ok(())
    }

    /// Stops counting one attempt, because it turned out not to be a wrong guess.
    pub fn refund(&self, client: IpAddr, access_key: &str) {
        let key = self.hasher.hash_one(access_key);
        if let Some(window) = self.clients.lock().get_mut(&client_prefix(client))
            && let Some(at) = window.failures.iter().position(|failed| *failed == key)
        {
            window.failures.swap_remove(at);
        }
    }
}

/// The IPv4 address, or the IPv6 /64 prefix.
fn client_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn guesses_are_limited_by_network_until_the_window_ends() {
        let throttle = SignInThrottle::default();
        for host in 0..PER_KEY_MAX {
            assert_eq!(throttle.admit(address(&format!("fd00::{host}")), "root", 0), Ok(()));
        }
        assert_eq!(throttle.admit(address("fd00::99"), "root", 1_000_000), Err(59));
        assert_eq!(throttle.admit(address("fd00::99"), "ann", 0), Ok(()));
        assert_eq!(throttle.admit(address("fd01::1"), "root", 0), Ok(()));
        assert_eq!(throttle.admit(address("fd00::1"), "root", WINDOW_MICROS), Ok(()));
    }

    #[test]
    fn successes_do_not_count_and_do_not_reset_failures() {
        let throttle = SignInThrottle::default();
        let client = address("10.0.0.1");
        for guess in 0..PER_CLIENT_MAX {
            assert_eq!(throttle.admit(client, "ann", 0), Ok(()));
            throttle.refund(client, "ann");
            assert_eq!(throttle.admit(client, &format!("key{guess}"), 0), Ok(()));
        }
        assert_eq!(throttle.admit(client, "another", 0), Err(60));
    }
}
