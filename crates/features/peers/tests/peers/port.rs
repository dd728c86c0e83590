//! The peer port's access rules (INV-CACHE-6). The client here writes the bytes of the protocol
//! itself, so a change of them fails these tests.

use std::sync::Arc;

use holdfast_peers::*;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex},
    time::{Instant, sleep},
};

use crate::{
    fleet::{Fleet, Machine, address, seconds},
    store::{MIB, block_of, content},
};

const LINK: u64 = 32 * MIB;
const SIZE: u64 = MIB + 100;

/// The kind of a frame, the last block of a content, and its tag.
const FRAME_BYTES: usize = 1 + 100 + 16;

struct RawClient {
    stream: DuplexStream,
    greeting: [u8; 24],
}

impl RawClient {
    async fn connect(machine: &Machine) -> Self {
        let (mut stream, accepted) = duplex(4096);
        machine.port.accept(Box::new(accepted));
        let mut greeting = [0; 24];
        stream.read_exact(&mut greeting).await.unwrap();
        Self { stream, greeting }
    }

    /// The first request of this connection, for the last block.
    fn sign(&self, content: SharedContent, offer: &OfferedPeer) -> Vec<u8> {
        let numbers = [content.size, offer.expires_at, u64::MAX, 2, 3].map(u64::to_be_bytes);
        let signed = [b"HFPEERS1".as_slice(), &content.id.0, numbers.as_flattened()].concat();
        let mac =
            blake3::keyed_hash(&offer.key.0, &[&self.greeting[..], &[0; 8], &signed].concat());
        [&signed[..], mac.as_bytes()].concat()
    }

    /// `None` if the port closes the connection at once, and without a byte.
    async fn send(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let began = Instant::now();
        self.stream.write_all(request).await.ok();
        let mut frame = Vec::new();
        (&mut self.stream).take(FRAME_BYTES as u64).read_to_end(&mut frame).await.unwrap();
        assert!(began.elapsed().is_zero());
        (!frame.is_empty()).then_some(frame)
    }
}

async fn gets_block(machine: &Machine, content: SharedContent, offer: &OfferedPeer) -> bool {
    let mut client = RawClient::connect(machine).await;
    let frame = client.send(&client.sign(content, offer)).await;
    frame.inspect(|frame| assert_eq!((frame[0], frame.len()), (b'B', FRAME_BYTES))).is_some()
}

/// Two machines that have the contents 1 and 2, and a key for content 1 at the first of them.
async fn two_holders(fleet: &Arc<Fleet>) -> (Vec<Arc<Machine>>, OfferedPeer) {
    let machines = fleet.start_all(2, LINK).await;
    for machine in &machines {
        machine.warm(&[content(1, SIZE), content(2, SIZE)]).await.unwrap();
    }
    let ticket = fleet.store.ticket(content(1, SIZE)).await.unwrap();
    let announcement = PeerAnnouncement {
        instance: "raw".into(),
        address: address(99),
        secret: PeerBytes([0; 32]),
        held: None,
        join: Some(ChainJoin { ticket, rank: None }),
    };
    let offers = fleet.store.announce(announcement).await.unwrap().place.unwrap().peers;
    assert_eq!(offers[1].address, address(0));
    (machines, offers[1])
}

#[test]
fn a_key_opens_one_content_at_one_machine_until_it_expires() {
    Fleet::run(LINK, async |fleet| {
        let (machines, offer) = two_holders(fleet).await;
        assert!(gets_block(&machines[0], content(1, SIZE), &offer).await);
        assert!(!gets_block(&machines[0], content(2, SIZE), &offer).await);
        assert!(!gets_block(&machines[0], content(1, SIZE + 1), &offer).await);
        assert!(!gets_block(&machines[1], content(1, SIZE), &offer).await);
        let prolonged = OfferedPeer { expires_at: offer.expires_at + 1, ..offer };
        assert!(!gets_block(&machines[0], content(1, SIZE), &prolonged).await);

        sleep(seconds((TICKET_SECONDS - 2) as f64)).await;
        assert!(gets_block(&machines[0], content(1, SIZE), &offer).await);
        sleep(seconds(3.0)).await;
        assert!(!gets_block(&machines[0], content(1, SIZE), &offer).await);
    });
}

#[test]
fn a_replayed_or_changed_request_gets_nothing() {
    Fleet::run(LINK, async |fleet| {
        let (machines, offer) = two_holders(fleet).await;
        let mut client = RawClient::connect(&machines[0]).await;
        let request = client.sign(content(1, SIZE), &offer);
        assert!(client.send(&request).await.is_some());
        assert_eq!(client.send(&request).await, None);
        assert_eq!(RawClient::connect(&machines[0]).await.send(&request).await, None);
        for at in 0..request.len() {
            let mut client = RawClient::connect(&machines[0]).await;
            let mut request = client.sign(content(1, SIZE), &offer);
            request[at] ^= 1;
            assert_eq!(client.send(&request).await, None, "byte {at}");
        }
    });
}

#[test]
fn nothing_readable_crosses_the_network() {
    Fleet::run(LINK, async |fleet| {
        *fleet.wire.lock() = Some(Vec::new());
        two_holders(fleet).await;
        let wire = fleet.wire.lock().take().unwrap();
        assert!(wire.len() as u64 > 2 * SIZE);
        // All six blocks have some of these bytes.
        let plain = [1, 2].map(|number| block_of(content(number, SIZE), 2).slice(..16));
        assert!(!wire.windows(16).any(|bytes| bytes == plain[0] || bytes == plain[1]));
    });
}

#[test]
fn strangers_and_oversized_input_are_closed_quickly() {
    Fleet::run(LINK, async |fleet| {
        let machine = fleet.start(0, LINK, LINK).await;
        let oversized = [b"HFPEERS1".as_slice(), &vec![0xff; MIB as usize]].concat();
        for input in [b"G".as_slice(), b"HFPEERS2", &oversized] {
            assert_eq!(RawClient::connect(&machine).await.send(input).await, None);
        }

        // A byte now and then does not extend the time.
        let mut client = RawClient::connect(&machine).await;
        let began = Instant::now();
        for byte in oversized {
            if client.stream.write_u8(byte).await.is_err() {
                break;
            }
            sleep(seconds(0.3)).await;
        }
        assert!(began.elapsed() < seconds(5.5));
    });
}

#[test]
fn silent_strangers_do_not_crowd_out_peers() {
    Fleet::run(LINK, async |fleet| {
        let (machines, offer) = two_holders(fleet).await;
        let mut strangers = Vec::new();
        for _ in 0..1_000 {
            strangers.push(RawClient::connect(&machines[0]).await);
        }
        assert!(gets_block(&machines[0], content(1, SIZE), &offer).await);
        let mut open = 0;
        for stranger in &mut strangers {
            open += usize::from(stranger.stream.write_u8(b'H').await.is_ok());
        }
        assert_eq!(open, 127);
    });
}
