//! A room for bodies that are read whole before anything is decided about their requests. Whoever comes gets in: when the
//! room is full, one of those leaves who hold the most places, and it is the one that has been silent for longest.
//!
//! ```text
//! comes --> reads its body --> has read it
//!              | others need the place
//!              '--> has to come again
//! ```
//! Honest clients send such bodies at once. Whoever holds his back therefore keeps nobody out.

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

/// The room.
pub(crate) struct WaitingRoom {
    places_max: usize,
    present: Mutex<HashMap<u64, Arc<Guest>>>,
    /// Counts all that happens here, which tells what was earlier.
    next: AtomicU64,
}

struct Guest {
    /// Whose places are counted together.
    client: Arc<str>,
    /// When something came of the body last.
    heard: AtomicU64,
    leave: Notify,
}

/// A place in the room, given back when dropped.
pub(crate) struct RoomPermit<'r> {
    room: &'r WaitingRoom,
    number: u64,
    guest: Arc<Guest>,
}

impl WaitingRoom {
    pub(crate) fn new(places_max: usize) -> Self {
        Self { places_max, present: Mutex::default(), next: AtomicU64::new(0) }
    }

    /// A place for a body of `client`.
    pub(crate) fn enter(&self, client: Arc<str>) -> RoomPermit<'_> {
        let number = self.next.fetch_add(1, Relaxed);
        let guest = Arc::new(Guest { client, heard: AtomicU64::new(number), leave: Notify::new() });
        let mut present = self.present.lock();
        present.insert(number, guest.clone());
        if present.len() > self.places_max
            && let Some(leaving) = dispensable(&present).and_then(|number| present.remove(&number))
        {
            leaving.leave.notify_one();
        }
        RoomPermit { room: self, number, guest }
    }
}

/// Who makes room.
fn dispensable(present: &HashMap<u64, Arc<Guest>>) -> Option<u64> {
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
    /// Reads the body; `None` when others needed the place meanwhile.
    pub(crate) async fn during<T>(&self, reading: impl Future<Output = T>) -> Option<T> {
        let mut reading = pin!(reading);
        let read = poll_fn(|context| {
            // It is woken when something comes.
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

    /// Goal: whoever comes gets in, and whoever holds the most places makes room for him. Method: a full room, in which
    /// one client has the most places, and one of these has heard something.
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
