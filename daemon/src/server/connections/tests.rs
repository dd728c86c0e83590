//! The limits and timeouts of client connections, in virtual time.

use super::*;

fn from(place: &ConnectionPermit) -> bool {
    place.0.clients.present.lock().staying.contains_key(&place.0.number)
}

/// When one address holds all permits, its idle connections are closed to admit other clients. Busy
/// connections stay open.
#[tokio::test(start_paused = true)]
async fn whoever_has_most_makes_room() {
    let clients = ClientConnections::new(64);
    let come = |last: u8| clients.admit(IpAddr::from([10, 0, 0, last]));
    let honest = come(1).expect("a place");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let many: Vec<_> = std::iter::from_fn(|| come(2)).take(79).collect();
    let busy: Vec<_> = many[..10].iter().map(|place| place.0.ask(false)).collect();
    assert!(busy.iter().all(Option::is_some));
    let other = come(3).expect("room is made");
    assert!(from(&honest) && from(&other) && many[..10].iter().all(from));
    let gone: Vec<_> = many.iter().filter(|place| !from(place)).collect();
    assert_eq!(gone.len(), 80 / FREED_SHARE + 1);
    tokio::time::timeout(Duration::from_millis(1), gone[0].0.wait_until_must_close())
        .await
        .expect("it is told");
}

/// Busy clients never hold all permits, so a peer can always connect. A peer does not count as a
/// client, and its connection has no idle timeout.
#[tokio::test(start_paused = true)]
async fn busy_clients_leave_places_to_peers() {
    let clients = ClientConnections::new(4);
    let address = IpAddr::from([10, 0, 0, 1]);
    let places: Vec<_> = (0..20).map(|_| clients.admit(address).expect("a place")).collect();
    let busy: Vec<_> = places.iter().map(|place| place.0.ask(false)).collect();
    assert_eq!(busy.iter().flatten().count(), 4);
    drop(busy);
    assert_eq!(clients.busy.load(Relaxed), 0);
    let peer = clients.admit(address).expect("room is made");
    peer.0.mark_as_peer();
    assert!(!from(&peer));
    let patient = tokio::time::timeout(10 * IDLE_MAX, peer.0.wait_until_must_close()).await;
    assert!(patient.is_err(), "a peer may be idle");
}

/// The number of incomplete request heads is limited, and the oldest are closed first.
#[tokio::test(start_paused = true)]
async fn few_are_within_a_head_at_a_time() {
    let clients = ClientConnections::new(4 * PARTIAL_HEADS_MAX);
    let come = || clients.admit(IpAddr::from([10, 0, 0, 1])).expect("a place");
    let places: Vec<_> = (0..=PARTIAL_HEADS_MAX).map(|_| come()).collect();
    for place in &places {
        tokio::time::sleep(Duration::from_millis(1)).await;
        place.0.heard(1);
    }
    let gone = places.iter().take_while(|place| !from(place)).count();
    assert_eq!(gone, PARTIAL_HEADS_MAX / FREED_SHARE);
    assert!(places[gone..].iter().all(from));
    drop(places);
    assert_eq!(clients.speaking.load(Relaxed), 0);
}

/// Clients that send a byte during a download cannot use up the limit of incomplete heads. They
/// once counted towards that limit without ever being closed.
#[tokio::test(start_paused = true)]
async fn who_speaks_beside_a_download_counts_once() {
    let clients = ClientConnections::new(4 * PARTIAL_HEADS_MAX);
    let come = || clients.admit(IpAddr::from([10, 0, 0, 1])).expect("a place");
    let places: Vec<_> = (0..=PARTIAL_HEADS_MAX).map(|_| come()).collect();
    let downloads: Vec<_> = places.iter().map(|place| place.0.ask(false)).collect();
    places.iter().for_each(|place| place.0.heard(1));
    assert!(clients.speaking.load(Relaxed) < PARTIAL_HEADS_MAX);
    assert!(downloads.iter().all(Option::is_some));
    drop((downloads, places));
    assert_eq!(clients.speaking.load(Relaxed), 0);
}

/// An idle connection has a longer timeout than clients' connection pools. A new connection, or one
/// with an incomplete request, has the short `HEADER_TIMEOUT`.
#[tokio::test(start_paused = true)]
async fn the_idle_timeout_depends_on_what_was_heard() {
    let clients = ClientConnections::new(4);
    let place = clients.admit(IpAddr::from([10, 0, 0, 1])).expect("a place");
    let client = &place.0;
    assert_eq!(client.timeout(1000), Some(HEADER_TIMEOUT - Duration::from_secs(1)));
    let busy = client.ask(false);
    assert_eq!(client.timeout(u64::MAX), None);
    drop(busy);
    assert_eq!(client.timeout(1000), Some(IDLE_MAX - Duration::from_secs(1)));
    client.heard(1);
    assert_eq!(client.timeout(0), Some(HEADER_TIMEOUT));
    drop(client.ask(true));
    client.heard(1);
    assert_eq!(client.timeout(0), Some(IDLE_MAX), "a ping is no request");
    let began = Instant::now();
    client.wait_until_must_close().await;
    assert!(began.elapsed() >= IDLE_MAX && began.elapsed() < IDLE_MAX + HEADER_TIMEOUT);
}

/// Bytes that follow a complete request count as the start of the next one, and so do more HTTP/2
/// frames than pings need. Otherwise neither would have a time limit.
#[tokio::test(start_paused = true)]
async fn what_begins_behind_a_request_counts() {
    let clients = ClientConnections::new(4);
    let place = clients.admit(IpAddr::from([10, 0, 0, 1])).expect("a place");
    let client = &place.0;
    let upload = client.ask(false).expect("a place");
    let body = upload.body();
    client.heard(1 << 20);
    assert_eq!(clients.speaking.load(Relaxed), 0, "these bytes are the body's");
    drop((upload, body));
    let download = client.ask(false);
    client.heard(1);
    assert!(clients.speaking.load(Relaxed) == 1 && !client.is_within_head(), "it may complete");
    drop(download);
    assert!(client.is_within_head() && client.timeout(0) == Some(HEADER_TIMEOUT));
    drop(client.ask(true));
    client.heard(CHATTER_BYTES_MAX);
    assert_eq!(client.timeout(0), Some(IDLE_MAX));
    client.heard(1);
    assert_eq!(client.timeout(0), Some(HEADER_TIMEOUT));
    assert!(!client.is_within_head(), "HTTP/2 can say that it ends");
}

/// A dismissed connection counts towards the limit until its socket is closed, so the number of
/// sockets stays bounded.
#[tokio::test(start_paused = true)]
async fn sockets_count_until_they_are_closed() {
    let clients = ClientConnections::new(64);
    let come = || clients.admit(IpAddr::from([10, 0, 0, 1]));
    let mut places: Vec<_> = std::iter::from_fn(come).take(1_000).collect();
    assert!(places.len() >= 80 && places.len() <= 96, "{}", places.len());
    let reported = places.iter().position(|place| !from(place)).expect("some have to leave");
    let left = places.remove(reported);
    let at_once = tokio::time::timeout(Duration::from_millis(1), left.0.is_done()).await;
    assert!(at_once.is_ok(), "others need the descriptor");
    drop(left);
    assert!(come().is_some());
}

/// A dismissed connection completes its requests in flight, and accepts no new ones after the grace
/// period.
#[tokio::test(start_paused = true)]
async fn who_was_told_to_end_lets_no_request_in() {
    let clients = ClientConnections::new(4);
    let place = clients.admit(IpAddr::from([10, 0, 0, 1])).expect("a place");
    let client = place.0.clone();
    client.dismiss();
    let on_its_way = client.ask(true).expect("it was sent before the client knew");
    let asking = tokio::spawn(async move {
        loop {
            tokio::time::sleep(DISMISS_GRACE * 5 / 8).await;
            drop(client.ask(true));
        }
    });
    let done = tokio::time::timeout(10 * DISMISS_GRACE, place.0.is_done()).await;
    assert!(done.is_err(), "a request is under way");
    assert!(place.0.ask(true).is_none());
    drop(on_its_way);
    tokio::time::timeout(3 * DISMISS_GRACE, place.0.is_done()).await.expect("it ends");
    asking.abort();
}

/// Unread error responses are limited in time and in number. The connection with the most of them
/// is closed, and the others stay open.
#[tokio::test(start_paused = true)]
async fn refusals_are_taken_or_forgotten() {
    let clients = ClientConnections::new(4);
    let come = |last: u8| clients.admit(IpAddr::from([10, 0, 0, last])).expect("a place");
    let (honest, idle, hoarder) = (come(1), come(2), come(3));
    drop(honest.0.ask(false));
    let slow = honest.0.refuse();
    assert_eq!(honest.0.timeout(0), Some(REFUSAL_TIMEOUT));
    let few: Vec<_> = (0..REFUSALS_MAX / 4).map(|_| idle.0.refuse()).collect();
    let many: Vec<_> = (0..REFUSALS_MAX - few.len()).map(|_| hoarder.0.refuse()).collect();
    assert!(from(&honest) && from(&idle) && !from(&hoarder));
    hoarder.0.is_done().await;
    drop((slow, few, many));
    assert_eq!(clients.refusals.load(Relaxed), 0);
}

/// A single client's IPv6 network has more addresses than the node has permits.
#[test]
fn an_address_stands_for_its_network() {
    let of = |text: &str| network(text.parse().expect("an address"));
    assert_eq!(of("2001:db8::1"), of("2001:db8::2:0:0:1"));
    assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
    assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
}
