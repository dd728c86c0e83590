//! What sharing saves, and what a bad peer costs. Times are given against one machine alone.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed};

use futures::future::try_join_all;
use holdfast_peers::{SharedContent, TICKET_SECONDS};
use tokio::time::sleep;

use crate::{
    fleet::{Condition, Fleet, address, seconds},
    store::{MIB, content},
};

const LINK: u64 = 32 * MIB;

struct Figures {
    copies: f64,
    time: f64,
    /// The number of a machine, and what it says about a peer.
    passed_over: Vec<(usize, String)>,
}

/// Eight machines start at once, and some turn bad soon afterwards.
fn warm_eight(store_link: u64, files: &[SharedContent], bad: &[(usize, Condition)]) -> Figures {
    Fleet::run(store_link, async |fleet| {
        let machines = fleet.start_all(8, LINK).await;
        let mut fills = Vec::from_iter(machines.iter().map(|machine| machine.warm(files)));
        sleep(seconds(0.5)).await;
        for (number, condition) in bad.iter().rev() {
            machines[*number].set(*condition);
            fills.remove(*number);
        }
        let longest = try_join_all(fills).await.unwrap().into_iter().fold(0.0, f64::max);
        let alone = files.iter().map(|file| file.size).sum::<u64>() as f64 / store_link as f64;
        let mut passed_over = Vec::new();
        for number in (0..8).filter(|number| bad.iter().all(|it| it.0 != *number)) {
            for (peer, why) in machines[number].passed_over() {
                let peer = (0..8).find(|it| address(*it) == peer).unwrap();
                passed_over.push((number, format!("{peer} {why}")));
            }
        }
        let figures = Figures { copies: fleet.copies(files), time: longest / alone, passed_over };
        let Figures { copies, time, passed_over } = &figures;
        println!("{bad:?}: {copies:.2} copies, {time:.2} times {alone:.0} s, {passed_over:?}");
        figures
    })
}

#[test]
fn eight_machines_take_one_copy_in_about_the_time_of_one() {
    let figures = warm_eight(LINK, &[content(1, 260 * MIB + 5)], &[]);
    assert!(figures.copies <= 1.2 && figures.time <= 1.6);
    assert_eq!(figures.passed_over, []);
}

#[test]
fn a_frozen_and_a_lying_peer_cost_little() {
    let bad = [(2, Condition::Frozen), (5, Condition::Lying)];
    let figures = warm_eight(LINK, &[content(1, 96 * MIB), content(2, 64 * MIB)], &bad);
    assert!(figures.copies <= 1.2 && figures.time <= 2.5);
    let blamed = BTreeSet::from_iter(figures.passed_over.iter().map(|(_, why)| why.as_str()));
    assert_eq!(blamed, ["2 does not respond", "5 has sent wrong bytes"].into());
}

/// Each block takes longer than a frozen peer is waited for.
#[test]
fn a_slow_store_does_not_send_everybody_to_the_store() {
    let figures = warm_eight(MIB / 2, &[content(1, 48 * MIB)], &[]);
    assert!(figures.copies <= 1.6 && figures.time <= 1.6);
    assert_eq!(figures.passed_over, []);
}

#[test]
fn a_slow_peer_is_passed_over() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 96 * MIB)];
        fleet.start(0, LINK, MIB).await.warm(&files).await.unwrap();
        let reader = fleet.start(1, LINK, u64::MAX).await;
        let took = reader.warm(&files).await.unwrap();
        println!("behind a slow peer: {took:.1} s, and 3 s alone");
        assert_eq!(reader.passed_over(), [(address(0), "is slow")]);
        assert!(took < 6.0);
    });
}

/// The readers want different files, so both read from the first machine.
#[test]
fn the_upload_limit_holds_for_all_readers_together() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 8 * MIB), content(2, 8 * MIB)];
        let holder = fleet.start(0, LINK, 10 * MIB).await;
        holder.warm(&files).await.unwrap();
        // Idle time earns no credit.
        sleep(seconds(20.0)).await;
        let mut fills = Vec::new();
        for number in 1..=2 {
            fills.push(fleet.start(number, LINK, u64::MAX).await.warm(&files[number - 1..number]));
        }
        for tenths in 1..=15 {
            sleep(seconds(0.1)).await;
            assert!(holder.peer.stats().sent_bytes <= (tenths + 1) * MIB);
        }
        assert!(try_join_all(fills).await.unwrap().iter().all(|took| *took < 1.7));
        assert_eq!(holder.peer.stats().sent_bytes, 16 * MIB);
    });
}

#[test]
fn a_machine_alone_makes_the_store_hash_nothing() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 64 * MIB)];
        let took = fleet.start(0, LINK, u64::MAX).await.warm(&files).await.unwrap();
        assert!((2.0..2.05).contains(&took), "{took}");
        assert_eq!(fleet.store.hash_requests.load(Relaxed), 0);
    });
}

/// The link is so slow that the fill has to renew its ticket, which the store then refuses.
#[test]
fn a_refused_ticket_ends_sharing() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 128 * MIB)];
        fleet.start(0, LINK, u64::MAX).await.warm(&files).await.unwrap();
        let reader = fleet.start(1, MIB / 2, u64::MAX).await;
        let fill = reader.warm(&files);
        sleep(seconds(10.0)).await;
        reader.host.is_revoked.store(true, Relaxed);
        sleep(seconds(TICKET_SECONDS as f64 + 5.0)).await;
        let received = reader.peer.stats().received_bytes;
        sleep(seconds(200.0)).await;
        assert!(received > 80 * MIB && !fill.is_finished(), "its keys last until they expire");
        assert_eq!(reader.peer.stats().received_bytes, received);

        reader.host.is_revoked.store(false, Relaxed);
        fill.await.unwrap();
    });
}

/// The first machine is then behind the second, which still has it as its parent.
#[test]
fn a_machine_that_begins_again_makes_no_cycle() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 16 * MIB)];
        let machines = fleet.start_all(2, LINK).await;
        let [first, second] = [0, 1].map(|number| machines[number].warm(&files));
        sleep(seconds(0.1)).await;
        let again = machines[0].warm(&files);
        sleep(seconds(0.01)).await;
        first.abort();
        let took = try_join_all([second, again]).await.unwrap();
        assert!(took.iter().all(|took| *took < 1.0), "{took:?}");
    });
}

#[test]
fn a_frozen_tracker_is_waited_for_only_once() {
    Fleet::run(LINK, async |fleet| {
        let files = Vec::from_iter((0..16).map(|number| content(number, 2 * MIB)));
        let machines = fleet.start_all(2, LINK).await;
        fleet.store.is_tracker_frozen.store(true, Relaxed);
        assert!(machines[0].warm(&files).await.unwrap() < 12.0);

        fleet.store.is_tracker_frozen.store(false, Relaxed);
        sleep(seconds(20.0)).await;
        machines[1].warm(&files).await.unwrap();
        assert_eq!(fleet.copies(&files), 1.0);
    });
}

/// The first machine once claimed to lack the blocks that it had lost and was about to fetch again.
#[test]
fn a_range_that_has_failed_is_waited_for() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 8 * MIB)];
        let machines = fleet.start_all(2, LINK).await;
        let first = machines[0].warm(&files);
        for is_down in [true, false] {
            sleep(seconds(0.1)).await;
            fleet.store.is_down.store(is_down, Relaxed);
        }
        try_join_all([first, machines[1].warm(&files)]).await.unwrap();
        assert_eq!(machines[1].peer.stats().received_bytes, 8 * MIB);
    });
}

/// After a power cut, the warmer can reach the store before the announcer does.
#[test]
fn a_fill_that_begins_without_a_tracker_shares_later() {
    Fleet::run(LINK, async |fleet| {
        let files = [content(1, 96 * MIB)];
        fleet.start(0, LINK, u64::MAX).await.warm(&files).await.unwrap();
        sleep(seconds(6.0)).await;
        fleet.store.is_tracker_down.store(true, Relaxed);
        let reader = fleet.start(1, 2 * MIB, u64::MAX).await;
        let fill = reader.warm(&files);
        sleep(seconds(1.0)).await;
        fleet.store.is_tracker_down.store(false, Relaxed);
        fill.await.unwrap();
        assert!(reader.peer.stats().received_bytes >= 48 * MIB);
    });
}
