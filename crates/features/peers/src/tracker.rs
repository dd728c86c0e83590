//! [`PeerTracker`]: the chains of all contents. They are only in memory, because the machines'
//! announcements restore them within seconds.

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use crate::{
    limits::{
        HELD_CONTENTS_MAX, HOLDERS_MAX, INSTANCE_BYTES_MAX, MACHINE_SECONDS, MACHINES_MAX,
        PLACES_MAX,
    },
    messages::{
        ChainPlace, HeldContent, OfferedPeer, PeerAnnouncement, PeerBytes, SharedContent,
        TrackerReply,
    },
    wire::peer_key,
};

/// A list that was composed before a join can arrive this long after it.
const JOINED_SECONDS: u64 = 15;

/// What a ticket says, once the store has opened it.
#[derive(Clone, Copy)]
pub struct VerifiedTicket {
    /// The content that its holder may read.
    pub content: SharedContent,
    /// Until when, in seconds since 1970.
    pub expires_at: u64,
}

/// Gives each machine its place in a chain, and keys for a few machines before it.
#[derive(Default)]
pub struct PeerTracker {
    /// By instance.
    machines: HashMap<Arc<str>, TrackedMachine>,
    chains: PeerChains,
    swept_seconds: u64,
}

#[derive(Default)]
struct PeerChains {
    /// The instances in each content's chain, by rank.
    by_content: HashMap<PeerBytes, BTreeMap<u64, Arc<str>>>,
    place_count: usize,
    /// The machines in each chain that have finished, and their sum.
    holders: HashMap<PeerBytes, usize>,
    holder_count: usize,
}

struct TrackedMachine {
    instance: Arc<str>,
    address: SocketAddr,
    secret: PeerBytes,
    seen_seconds: u64,
    has_list: bool,
    /// Another instance has started at its address since it was seen, so its keys open nothing.
    is_replaced: bool,
    places: HashMap<PeerBytes, TrackedPlace>,
}

struct TrackedPlace {
    rank: u64,
    /// Zero if it comes from a list.
    joined_seconds: u64,
    is_holder: bool,
}

impl PeerTracker {
    /// Records an announcement. `ticket` is that of its join.
    ///
    /// # Errors
    /// If the address is not one of a machine, or a limit is exceeded.
    pub fn announce(
        &mut self,
        announcement: &PeerAnnouncement,
        ticket: Option<VerifiedTicket>,
        now_micros: u64,
    ) -> Result<TrackerReply, String> {
        let PeerAnnouncement { instance, address, secret, held, join } = announcement;
        let now_seconds = now_micros / 1_000_000;
        self.forget_silent(now_seconds);
        if !is_machine(*address) {
            return Err(format!("{address} is not an address that other machines can use"));
        }
        if instance.len() > INSTANCE_BYTES_MAX {
            return Err(format!("a cache's instance has at most {INSTANCE_BYTES_MAX} bytes"));
        }
        if self.machines.len() >= MACHINES_MAX && !self.machines.contains_key(instance.as_str()) {
            return Err(format!("{MACHINES_MAX} caches are sharing already"));
        }
        let instance: Arc<str> = instance.as_str().into();
        if !self.machines.contains_key(&instance) {
            self.machines.values_mut().for_each(|it| it.is_replaced |= it.address == *address);
        }
        let machine = self.machines.entry(instance.clone()).or_insert_with(|| TrackedMachine {
            instance,
            address: *address,
            secret: *secret,
            seen_seconds: 0,
            has_list: false,
            is_replaced: false,
            places: HashMap::new(),
        });
        machine.seen_seconds = now_seconds;
        machine.is_replaced = false;
        if let Some(held) = held {
            self.chains.follow_list(machine, held, now_micros);
        }
        let needs_held = !machine.has_list;
        let joined = join.as_ref().zip(ticket).map(|(join, ticket)| {
            self.chains.leave(machine, ticket.content.id);
            let place = (ticket.content.id, join.rank);
            (self.chains.enter(machine, place, now_micros, now_seconds), ticket)
        });
        let place = joined.map(|(rank, ticket)| self.place(*address, rank, ticket));
        Ok(TrackerReply { now_seconds, needs_held, place })
    }

    /// The four nearest machines are offered, and then every power of two. So no machine is offered
    /// to more than 13 others, and a run of bad ones is soon left behind.
    fn place(&self, own: SocketAddr, rank: u64, ticket: VerifiedTicket) -> ChainPlace {
        let VerifiedTicket { content, expires_at } = ticket;
        let chain = self.chains.by_content.get(&content.id);
        let earlier = chain.into_iter().flat_map(|chain| chain.range(..rank).rev());
        // A loopback address of another machine would be a service of this one.
        let is_usable = |machine: &&TrackedMachine| {
            !machine.is_replaced
                && machine.address != own
                && is_loopback(machine.address) == is_loopback(own)
        };
        let machines = earlier.map(|(_, instance)| &self.machines[instance]).filter(is_usable);
        let mut peers = Vec::new();
        for (distance, machine) in (1_u32..).zip(machines) {
            if distance <= 4 || distance.is_power_of_two() {
                let key = peer_key(&machine.secret, content, expires_at);
                peers.push(OfferedPeer { address: machine.address, key, expires_at });
            }
        }
        ChainPlace { content, rank, peers }
    }

    fn forget_silent(&mut self, now_seconds: u64) {
        if std::mem::replace(&mut self.swept_seconds, now_seconds) == now_seconds {
            return;
        }
        self.machines.retain(|_, machine| {
            let is_current = now_seconds.abs_diff(machine.seen_seconds) < MACHINE_SECONDS;
            if !is_current {
                for id in Vec::from_iter(machine.places.keys().copied()) {
                    self.chains.leave(machine, id);
                }
            }
            is_current
        });
    }
}

impl PeerChains {
    fn follow_list(&mut self, machine: &mut TrackedMachine, held: &[HeldContent], now_micros: u64) {
        let held = held.iter().take(HELD_CONTENTS_MAX).map(|it| (it.id, it.rank));
        let held: HashMap<_, _> = held.collect();
        let mut gone = Vec::new();
        machine.has_list = true;
        for (id, place) in machine.places.iter().filter(|(id, _)| !held.contains_key(id)) {
            if now_micros / 1_000_000 < place.joined_seconds + JOINED_SECONDS {
                // The next list decides.
                machine.has_list = false;
            } else {
                gone.push(*id);
            }
        }
        for id in gone {
            self.leave(machine, id);
        }
        for (id, rank) in held {
            if !machine.places.contains_key(&id) {
                self.enter(machine, (id, rank), now_micros, 0);
            }
            if rank.is_none() {
                self.finish(machine, id, now_micros / 1_000_000);
            }
        }
    }

    /// Keeps the place of a machine that has the content, unless the chain has enough of those.
    fn finish(&mut self, machine: &mut TrackedMachine, id: PeerBytes, now_seconds: u64) {
        let Some(place) = machine.places.get_mut(&id).filter(|it| !it.is_holder) else { return };
        let count = self.holders.get(&id).copied().unwrap_or(0);
        if count < HOLDERS_MAX && self.holder_count < PLACES_MAX / 2 {
            place.is_holder = true;
            self.holders.insert(id, count + 1);
            self.holder_count += 1;
        } else if now_seconds >= place.joined_seconds + JOINED_SECONDS {
            self.leave(machine, id);
        }
    }

    /// Returns the rank. Beyond the limits a machine still reads from others, but is not offered.
    fn enter(
        &mut self,
        machine: &mut TrackedMachine,
        (id, wanted): (PeerBytes, Option<u64>),
        now_micros: u64,
        joined_seconds: u64,
    ) -> u64 {
        // Ranks are times, so that those of an earlier tracker stay in order with new ones.
        let chain = self.by_content.get(&id);
        let last = chain.and_then(BTreeMap::last_key_value).map_or(0, |(last, _)| *last);
        let next = now_micros.max(last + 1);
        let is_free = |rank: &u64| *rank < next && chain.is_none_or(|it| !it.contains_key(rank));
        let rank = wanted.filter(is_free).unwrap_or(next);
        if self.place_count < PLACES_MAX && machine.places.len() < 2 * HELD_CONTENTS_MAX {
            self.by_content.entry(id).or_default().insert(rank, machine.instance.clone());
            self.place_count += 1;
            machine.places.insert(id, TrackedPlace { rank, joined_seconds, is_holder: false });
        }
        rank
    }

    fn leave(&mut self, machine: &mut TrackedMachine, id: PeerBytes) {
        let Some((place, chain)) = machine.places.remove(&id).zip(self.by_content.get_mut(&id))
        else {
            return;
        };
        chain.remove(&place.rank);
        self.place_count -= 1;
        if place.is_holder {
            self.holders.entry(id).and_modify(|count| *count -= 1);
            self.holder_count -= 1;
        }
        if chain.is_empty() {
            self.by_content.remove(&id);
            self.holders.remove(&id);
        }
    }
}

fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// A link-local address could be a cloud's metadata service.
fn is_machine(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    address.port() > 0 && !(is_special || ip.is_unspecified() || ip.is_multicast())
}
