//! The tracker alone: the machines that it offers, refuses and forgets.

use std::net::SocketAddr;

use holdfast_peers::*;

use crate::{fleet::address, store::content};

const SECOND: u64 = 1_000_000;
const START: u64 = 1_000 * SECOND;

fn announcement(number: usize) -> PeerAnnouncement {
    let instance = number.to_string();
    let secret = PeerBytes([number as u8; 32]);
    PeerAnnouncement { instance, address: address(number), secret, held: None, join: None }
}

fn holding(number: usize, held: &[HeldContent]) -> PeerAnnouncement {
    PeerAnnouncement { held: Some(held.to_vec()), ..announcement(number) }
}

fn held(rank: Option<u64>) -> HeldContent {
    HeldContent { id: content(1, 0).id, rank }
}

fn join(
    tracker: &mut PeerTracker,
    who: PeerAnnouncement,
    rank: Option<u64>,
    now: u64,
) -> ChainPlace {
    let ticket = VerifiedTicket { content: content(1, 1 << 30), expires_at: u64::MAX };
    let join = Some(ChainJoin { ticket: String::new(), rank });
    tracker.announce(&PeerAnnouncement { join, ..who }, Some(ticket), now).unwrap().place.unwrap()
}

fn offered(tracker: &mut PeerTracker, who: PeerAnnouncement, now: u64) -> Vec<SocketAddr> {
    join(tracker, who, None, now).peers.iter().map(|peer| peer.address).collect()
}

#[test]
fn the_nearest_machines_are_offered_and_then_every_power_of_two() {
    let mut tracker = PeerTracker::default();
    for number in 0..100 {
        join(&mut tracker, announcement(number), None, START);
    }
    let expected = [99, 98, 97, 96, 92, 84, 68, 36].map(address);
    assert_eq!(offered(&mut tracker, announcement(100), START), expected);
}

#[test]
fn a_join_without_a_ticket_gets_no_keys() {
    let join = Some(ChainJoin { ticket: "forged".into(), rank: None });
    let announcement = PeerAnnouncement { join, ..announcement(1) };
    assert!(PeerTracker::default().announce(&announcement, None, START).unwrap().place.is_none());
}

#[test]
fn addresses_that_are_not_those_of_machines_are_refused() {
    let link_local = ["169.254.7.7:80", "[::ffff:169.254.7.7]:80", "[fe80::7]:80"];
    let others = ["0.0.0.0:80", "[::]:80", "224.0.0.7:80", "255.255.255.255:80", "192.0.2.7:0"];
    for address in link_local.iter().chain(&others) {
        let announcement =
            PeerAnnouncement { address: address.parse().unwrap(), ..announcement(1) };
        let error = PeerTracker::default().announce(&announcement, None, START).err().unwrap();
        assert!(error.ends_with("is not an address that other machines can use"), "{error}");
    }
}

#[test]
fn a_loopback_address_is_offered_only_to_its_like() {
    let mut tracker = PeerTracker::default();
    let local = |number: usize| PeerAnnouncement {
        address: ([127, 0, 0, 1], number as u16).into(),
        ..announcement(number)
    };
    assert_eq!(offered(&mut tracker, local(1), START), []);
    assert_eq!(offered(&mut tracker, announcement(2), START), []);
    assert_eq!(offered(&mut tracker, local(3), START), [local(1).address]);
}

#[test]
fn the_number_of_machines_is_limited_until_silent_ones_are_forgotten() {
    let mut tracker = PeerTracker::default();
    for number in 0..2_000 {
        tracker.announce(&holding(number, &[held(None)]), None, START).unwrap();
    }
    assert!(tracker.announce(&announcement(2_000), None, START).is_err());
    tracker.announce(&announcement(7), None, START + 20 * SECOND).unwrap();
    assert_eq!(offered(&mut tracker, announcement(2_000), START + 30 * SECOND), [address(7)]);
}

#[test]
fn a_long_list_is_cut_and_a_long_name_is_refused() {
    let mut tracker = PeerTracker::default();
    let mut list = vec![HeldContent { id: content(2, 0).id, rank: None }; HELD_CONTENTS_MAX];
    list.push(held(None));
    tracker.announce(&holding(1, &list), None, START).unwrap();
    tracker.announce(&holding(2, &list[1..]), None, START).unwrap();
    assert_eq!(offered(&mut tracker, announcement(3), START), [address(2)]);

    let long = PeerAnnouncement { instance: "a".repeat(2_000), ..announcement(4) };
    assert!(tracker.announce(&long, None, START).is_err());
}

#[test]
fn a_rank_that_is_taken_or_in_the_future_is_replaced() {
    let mut tracker = PeerTracker::default();
    let wishes = [Some(5), Some(5), Some(u64::MAX), None].into_iter().enumerate();
    let ranks = wishes.map(|(at, rank)| join(&mut tracker, announcement(at), rank, START).rank);
    assert_eq!(Vec::from_iter(ranks), [5, START, START + 1, START + 2]);
}

#[test]
fn a_new_tracker_restores_the_order_from_the_lists() {
    let mut tracker = PeerTracker::default();
    for number in [2, 3, 1] {
        assert!(tracker.announce(&announcement(number), None, START).unwrap().needs_held);
        let list = holding(number, &[held(Some(number as u64))]);
        assert!(!tracker.announce(&list, None, START).unwrap().needs_held);
    }
    assert_eq!(offered(&mut tracker, announcement(4), START), [3, 2, 1].map(address));
}

#[test]
fn a_list_that_a_join_has_overtaken_does_not_end_its_place() {
    let mut tracker = PeerTracker::default();
    join(&mut tracker, announcement(1), None, START);
    assert!(tracker.announce(&holding(1, &[]), None, START + SECOND).unwrap().needs_held);
    assert_eq!(offered(&mut tracker, announcement(2), START + SECOND), [address(1)]);
    tracker.announce(&holding(1, &[]), None, START + 20 * SECOND).unwrap();
    assert_eq!(offered(&mut tracker, announcement(2), START + 20 * SECOND), []);
}

/// Their lists once took all places, so nobody was offered for a new model.
#[test]
fn the_old_models_of_a_fleet_leave_room_for_a_new_one() {
    let mut tracker = PeerTracker::default();
    let old = |number: usize| {
        let mut id = [0xff; 32];
        id[..8].copy_from_slice(&number.to_be_bytes());
        HeldContent { id: PeerBytes(id), rank: None }
    };
    let list = Vec::from_iter((0..HELD_CONTENTS_MAX).map(old));
    for number in 0..260 {
        tracker.announce(&holding(number, &list), None, START).unwrap();
    }
    join(&mut tracker, announcement(1), None, START);
    assert_eq!(offered(&mut tracker, announcement(2), START), [address(1)]);
}
