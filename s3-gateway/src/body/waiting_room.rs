//! Limits the number of bodies that are being read before their requests are authorized.
//!
//! Each such body takes a place in a *waiting room*, and a new body always gets one. If the room is
//! full, another body is evicted and its request fails. The candidates are the bodies of the
//! clients with the most places. The candidate that has received no data for the longest time is
//! evicted. Well-behaved clients send their bodies at once, so they cannot be locked out by a
//! client that withholds its bodies.

use std::{
    cmp::Reverse,
    collections::HashMap,
    future::poll_fn,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The limited places, and the bodies that occupy them.
pub(crate) struct WaitingRoom {
    places_max: usize,
    present: Mutex<HashMap<u64, Arc<WaitingBody>>>,
    /// A logical clock, which ticks when a body enters the room or receives data.
    next: AtomicU64,
}

struct WaitingBody {
    /// The client that sends the body. Places are counted for each client.
    client: Arc<str>,
    /// The logical time at which the body last received data.
    heard: AtomicU64,
    leave: Notify,
}

/// A place in the room, which is released on drop.
pub(crate) struct RoomPermit<'r> {
    room: &'r WaitingRoom,
    number: u64,
    guest: Arc<WaitingBody>,
}

impl WaitingRoom {
    pub(crate) fn new(places_max: usize) -> Self {
        Self { places_max, present: Mutex::default(), next: AtomicU64::new(0) }
    }

    /// Takes a place for a body of `client`, and evicts a body if the room is full.
    pub(crate) fn enter(&self, client: Arc<str>) -> RoomPermit<'_> {
        let number = self.next.fetch_add(1, Relaxed);
        let guest =
            Arc::new(WaitingBody { client, heard: AtomicU64::new(number), leave: Notify::new() });
        let mut present = self.present.lock();
        present.insert(number, guest.clone());
        if present.len() > self.places_max
            && let Some(leaving) =
                choose_eviction(&present).and_then(|number| present.remove(&number))
        {
            leaving.leave.notify_one();
        }
        RoomPermit { room: self, number, guest }
    }
}

/// Chooses the body to evict.
fn choose_eviction(present: &HashMap<u64, Arc<WaitingBody>>) -> Option<u64> {
    let mut places: HashMap<&str, usize> = HashMap::new();
    for guest in present.values() {
        *places.entry(&*guest.client).or_default() += 1;
    }
    let last = present
        .iter()
        .max_by_key(|(_, guest)| (places.get(&*guest.client), Reverse(guest.heard.load(Relaxed))));
    last.map(|(number, _)| *number)
}

impl RoomPermit<'_> {
    /// Runs `reading`, which reads the body. Returns `None` if the body is evicted first.
    pub(crate) async fn during<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        let mut reading = pin!(reading);
        let read = poll_fn(|context| {
            // The task is woken when data arrives, so each poll counts as activity.
            self.guest.heard.store(self.room.next.fetch_add(1, Relaxed), Relaxed);
            reading.as_mut().poll(context)
        });
        tokio::select! {
            biased;
            read = read => Some(read),
            () = self.guest.leave.notified() => None,
        }
    }
}

impl Drop for RoomPermit<'_> {
    fn drop(&mut self) {
        self.room.present.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new body always gets a place. The client with the most places loses the body that has
    /// received no data for the longest time.
    #[tokio::test]
    async fn who_was_silent_for_longest_makes_room() {
        let room = WaitingRoom::new(4);
        let mut places: Vec<_> =
            ["b", "a", "a", "a"].map(|client| room.enter(client.into())).into();
        assert_eq!(places[1].during(async { 7 }).await, Some(7));
        let silent = || std::future::pending::<()>();
        places.push(room.enter("c".into()));
        assert_eq!(places[2].during(silent()).await, None, "the others of a came later");
        places.push(room.enter("d".into()));
        assert_eq!(places[3].during(silent()).await, None);
        places.push(room.enter("d".into()));
        assert_eq!(places[5].during(silent()).await, None, "d has two of them now");
        let mut there: Vec<u64> = room.present.lock().keys().copied().collect();
        there.sort_unstable();
        let expected = [0, 1, 4, 6].map(|at: usize| places[at].number);
        assert_eq!(there, expected);
        drop(places);
        assert!(room.present.lock().is_empty());
    }
}
