//! The layout document survives round trips, and invalid documents produce errors.

use holdfast_placement::{Layout, PlacementError, SetLayout, parse_volumes};
use holdfast_types::{
    BucketId, ClusterId, DriveId, NodeIndex, OperationId, RegisterKey, SetIndex,
    mutant::{CountingAllocator, fuzz_parser},
    seam::SeededRandom,
};
use proptest::prelude::*;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn plan(args: &[&str]) -> Result<Layout, PlacementError> {
    let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    let pools = parse_volumes(&args).expect("the arguments are valid");
    Layout::plan(ClusterId(5), &pools, "http://127.0.0.1:9000", &SeededRandom::new(1))
}

fn good() -> Layout {
    plan(&["http://n{1...4}/mnt/d{1...4}", "http://m{1...2}/mnt/d{1...2}"]).expect("it fits")
}

/// A planned layout follows the order of the arguments, and survives a round trip. A single node
/// with four directories gets one set of four.
#[test]
fn layouts_are_planned_and_come_back() {
    let layout = good();
    assert_eq!((layout.nodes.len(), layout.pools.len()), (6, 2));
    let sizes: Vec<_> = layout.sets().map(|set| (set.index, set.drives.len())).collect();
    assert_eq!(sizes, [(SetIndex(0), 16), (SetIndex(1), 4)]);
    assert_eq!((layout.pools[0].weight, layout.pools[1].weight), (16, 4));
    assert_eq!(layout.node("http://m2:9000"), Some(NodeIndex(5)));
    assert_eq!(layout.set(SetIndex(1)), layout.sets().last());
    assert_eq!(layout.set(SetIndex(2)), None);
    assert_eq!(Layout::from_bytes(&layout.to_bytes()), Ok(layout));

    let single = plan(&["/srv/d{1...4}"]).expect("1x4");
    assert_eq!(single.nodes[0].url, "http://127.0.0.1:9000");
    assert_eq!(single.registry_set().drives.len(), 4);
    assert!(plan(&["data"]).is_err(), "relative paths are made absolute before");
}

/// An inconsistent layout is refused even if its checksum is valid. Each case breaks one rule.
#[test]
fn contradictions_are_refused() {
    let changes: [(&str, fn(&mut Layout)); 18] = [
        ("cluster", |l| l.cluster = ClusterId::NIL),
        ("generation", |l| l.generation = 0),
        ("no nodes", |l| l.nodes.clear()),
        ("same node twice", |l| l.nodes[1] = l.nodes[0].clone()),
        ("same node by another scheme", |l| {
            l.nodes[1].url = l.nodes[0].url.replace("http", "https");
        }),
        ("ftp", |l| l.nodes[0].url = "ftp://n1:9000".into()),
        ("no port", |l| l.nodes[0].url = "http://n1".into()),
        ("no pools", |l| l.pools.clear()),
        ("no weight", |l| l.pools.iter_mut().for_each(|pool| pool.weight = 0)),
        ("no sets", |l| l.pools[1].sets.clear()),
        ("set out of order", |l| l.pools[1].sets[0].index = SetIndex(2)),
        ("no drives", |l| l.pools[1].sets[0].drives.clear()),
        ("17 drives", |l| {
            let slot = l.pools[1].sets[0].drives.pop().expect("4 drives");
            l.pools[0].sets[0].drives.push(slot);
        }),
        ("drive without id", |l| l.pools[1].sets[0].drives[3].drive = DriveId::NIL),
        ("drive twice", |l| {
            l.pools[1].sets[0].drives[3].drive = l.pools[0].sets[0].drives[3].drive;
        }),
        ("folder twice", |l| {
            l.pools[1].sets[0].drives[1] = l.pools[0].sets[0].drives[1].clone();
            l.pools[1].sets[0].drives[1].drive = DriveId(99);
        }),
        ("unknown node", |l| l.pools[1].sets[0].drives[0].node = NodeIndex(6)),
        ("relative path", |l| l.pools[1].sets[0].drives[0].path = "d1".into()),
    ];
    for (name, change) in changes {
        let mut layout = good();
        change(&mut layout);
        let read = Layout::from_bytes(&layout.to_bytes());
        assert!(matches!(read, Err(PlacementError::DocumentInvalid { .. })), "{name}: {read:?}");
    }
}

/// A randomly mutated layout with a valid checksum is either refused or can place every key. Set
/// `HOLDFAST_FUZZ_ROUNDS=1000000` for a long run.
#[test]
fn harmful_layouts_are_refused_or_of_use() {
    let single = plan(&["/srv/d{1...4}"]).expect("1x4");
    let samples = [good(), single].map(|l| serde_json::to_vec(&l).expect("written"));
    let (bucket, operation) = (BucketId(5), OperationId(7));
    let keys = [
        RegisterKey::object(bucket, &b"key"[..]),
        RegisterKey::part(bucket, b"key", operation, 1),
        SetLayout::register(SetIndex(1)),
    ];
    fuzz_parser("layouts", 3_000, &samples, |bytes| {
        let Ok(harmed) = serde_json::from_slice::<Layout>(bytes) else { return false };
        let Ok(layout) = Layout::from_bytes(&harmed.to_bytes()) else { return false };
        for key in &keys {
            let set = layout.set_of(key).expect("its name is right");
            let order = layout.order(set, key).expect("its name is right");
            assert!((0..set.drives.len()).all(|slot| order.contains(&slot)));
            assert_eq!(SetLayout::from_bytes(&set.to_bytes()).as_ref(), Ok(set));
        }
        true
    });
}

/// The lookup of a node ignores the scheme of its URL.
#[test]
fn nodes_are_found_by_host_and_port() {
    let layout = good();
    let secure = layout.nodes[1].url.replace("http://", "https://");
    assert_eq!(layout.node(&secure), layout.node(&layout.nodes[1].url));
    assert_eq!(layout.node(&secure), Some(NodeIndex(1)));
    assert_eq!(layout.node("https://elsewhere:9000"), None);
}

/// Another format, an unknown version and a manual edit each produce a different error.
#[test]
fn foreign_documents_are_refused() {
    let text = String::from_utf8(good().to_bytes()).expect("JSON is UTF-8");
    let read = |from: &str, to: &str| {
        assert!(text.contains(from), "{from}");
        Layout::from_bytes(text.replacen(from, to, 1).as_bytes())
    };
    let spacing = read("\n", "\n\n");
    assert_eq!(spacing, Ok(good()), "spacing does not count");
    let version = read("\"version\": 2", "\"version\": 7");
    assert_eq!(version, Err(PlacementError::DocumentVersion { found: 7 }));
    assert_eq!(read("/mnt/d1", "/mnt/d9"), Err(PlacementError::DocumentChecksum));
    for (from, to) in [
        ("holdfast-layout", "another"),
        ("\"version\": 2", "\"version\": 3"),
        ("\"weight\"", "\"mass\""),
        ("\"weight\": 16", "\"weight\": -16"),
        ("\"generation\": 1", "\"generation\": 1, \"extra\": 1"),
        ("}", ""),
    ] {
        let read = read(from, to);
        assert!(matches!(read, Err(PlacementError::DocumentSyntax { .. })), "{from}: {read:?}");
    }
}

/// `layout-v2.json` was written by the first release, and must stay readable.
#[test]
fn the_first_release_s_document_is_read() {
    let layout = Layout::from_bytes(include_bytes!("layout-v2.json")).expect("it was valid once");
    assert_eq!(layout, plan(&["http://n{1...2}/mnt/d{1...2}"]).expect("it fits"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// A document with a changed or inserted byte, or a truncated one, is refused unless only its
    /// whitespace changed.
    #[test]
    fn damaged_documents_never_mislead(at in any::<prop::sample::Index>(), flip in 0..=255_u8, how in 0..3) {
        let mut bytes = good().to_bytes();
        let place = at.index(bytes.len());
        match how {
            0 => bytes[place] ^= flip,
            1 => bytes.truncate(place),
            _ => bytes.insert(place, flip),
        }
        if let Ok(layout) = Layout::from_bytes(&bytes) {
            prop_assert_eq!(layout, good());
        }
    }

    /// Random bytes and random JSON-like text are refused without a panic.
    #[test]
    fn random_bytes_are_refused(bytes in prop::collection::vec(any::<u8>(), 0..200), text in "[\\[\\]{}\",:0-9a-z]{0,80}") {
        prop_assert!(Layout::from_bytes(&bytes).is_err());
        prop_assert!(Layout::from_bytes(text.as_bytes()).is_err());
    }
}
