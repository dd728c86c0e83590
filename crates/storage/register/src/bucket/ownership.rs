//! [`Ownership`]: the map that places each key of a bucket, and the *window*, which is the one
//! range of keys that is being moved from its old sets (the *source*) to its new sets. A *mover* is
//! the background task that moves the keys.
//!
//! ```text
//!  no window --open--> Copying --freeze--> Frozen --hand over--> Clearing --close--> no window
//!                       |  ^-----thaw-------' |                     ^
//!                       `------give up--------+---------------------'
//! ```
//!
//! Every step is a conditional write of the bucket's record that raises its epoch, so a key has
//! exactly one owner under each stamp (INV-MOVE-1). The registry moves by the same steps, with set
//! indexes in the place of maps.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_types::{
    OperationId,
    codec::{CodecError, Reader, Writer},
    limits,
};

/// With more ranges than this, the first key of each range is stored without the prefix that it
/// shares with the first key of the previous range.
const PLAIN_RANGES_MAX: usize = 256;

/// The object keys from `start` up to, not including, `end`. The default is all keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRange {
    /// The first key.
    pub start: Bytes,
    /// `None` if the range has no end.
    pub end: Option<Bytes>,
}

impl KeyRange {
    /// The range of one key.
    #[must_use]
    pub fn single(key: &[u8]) -> Self {
        Self { start: Bytes::copy_from_slice(key), end: Some([key, &[0]].concat().into()) }
    }

    /// Whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        *self.start <= *key && self.ends_after(key)
    }

    /// Whether some key is in both ranges.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.ends_after(&other.start) && other.ends_after(&self.start)
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }
}

/// The current step of a range's move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowState {
    /// Clients use the source while the mover copies.
    Copying = 1,
    /// The mover copies the remaining changes. Meanwhile, requests for the moving keys wait.
    Frozen = 2,
    /// It is decided which set owns each key, and the mover deletes each key's copies from the sets
    /// that do not own it.
    Clearing = 3,
}

/// The range that is being moved. A key in the range moves only if it had the map `from` when the
/// window was opened, and if `from` and `to` place it in different sets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveWindow {
    /// The keys.
    pub range: KeyRange,
    /// The map that placed them when the window was opened.
    pub from: u32,
    /// The map that they move to.
    pub to: u32,
    /// The current step.
    pub state: WindowState,
    /// The only mover that may write copies and tombstones (INV-MOVE-2).
    pub mover: OperationId,
    /// The number of freezes that were ended because they lasted too long.
    pub thaws: u8,
}

/// The maps of a bucket's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The first key of each range and its map. The first range starts at the empty key, and
    /// neighbours have different maps.
    ranges: Vec<(Bytes, u32)>,
    window: Option<MoveWindow>,
}

impl Ownership {
    /// All keys are placed by `map`.
    #[must_use]
    pub fn uniform(map: u32) -> Self {
        Self { ranges: vec![(Bytes::new(), map)], window: None }
    }

    /// The map that places `key`.
    #[must_use]
    pub fn map_of(&self, key: &[u8]) -> u32 {
        self.ranges[self.index_of(key)].1
    }

    /// The maps that place keys, each once.
    pub fn maps(&self) -> impl Iterator<Item = u32> {
        self.ranges.iter().map(|(_, map)| *map).collect::<BTreeSet<u32>>().into_iter()
    }

    /// The number of ranges.
    #[must_use]
    pub const fn range_count(&self) -> usize {
        self.ranges.len()
    }

    /// The subranges of `within` whose keys have the map `map`, in key order.
    pub fn ranges_of(&self, map: u32, within: &KeyRange) -> impl Iterator<Item = KeyRange> {
        let indexes = self.index_of(&within.start)..self.ranges.len();
        let indexes = indexes.take_while(|at| within.ends_after(&self.ranges[*at].0));
        indexes.filter(move |at| self.ranges[*at].1 == map).map(|at| {
            let next = self.ranges.get(at + 1).map(|(next, _)| next);
            let end = next.into_iter().chain(&within.end).min().cloned();
            KeyRange { start: (&self.ranges[at].0).max(&within.start).clone(), end }
        })
    }

    /// The highest map that a range or the window names.
    #[must_use]
    pub fn newest_map(&self) -> u32 {
        self.maps().fold(self.window.as_ref().map_or(0, |window| window.to), u32::max)
    }

    /// The range that is being moved.
    #[must_use]
    pub const fn window(&self) -> Option<&MoveWindow> {
        self.window.as_ref()
    }

    /// The window, if requests for its keys must wait.
    #[must_use]
    pub fn frozen_window(&self) -> Option<&MoveWindow> {
        self.window().filter(|window| window.state == WindowState::Frozen)
    }

    /// Whether `self` and `other` assign every key to the same map.
    #[must_use]
    pub fn has_ranges_of(&self, other: &Self) -> bool {
        self.ranges == other.ranges
    }

    /// Whether no window is open, and every key has the map `goal` or a newer one.
    #[must_use]
    pub fn has_reached(&self, goal: u32) -> bool {
        self.window.is_none() && self.maps().all(|map| map >= goal)
    }

    /// The first range from `cursor` on whose map is older than `goal`, and that map. A key's map
    /// number only increases, so a mover with an old goal cannot undo a newer move (INV-MOVE-6).
    #[must_use]
    pub fn next_range(&self, goal: u32, cursor: &Bytes) -> Option<(KeyRange, u32)> {
        let at = (self.index_of(cursor)..self.ranges.len()).find(|at| self.ranges[*at].1 < goal)?;
        let (start, map) = &self.ranges[at];
        let end = self.ranges.get(at + 1).map(|(next, _)| next.clone());
        Some((KeyRange { start: start.max(cursor).clone(), end }, *map))
    }

    /// Opens a window for those keys of `range` that have the same map as its first key. Returns
    /// `None` if a window is already open.
    #[must_use]
    pub fn opened(&self, range: KeyRange, to: u32, mover: OperationId) -> Option<Self> {
        if self.window.is_some() {
            return None;
        }
        let from = self.map_of(&range.start);
        let window = MoveWindow { range, from, to, state: WindowState::Copying, mover, thaws: 0 };
        Some(Self { ranges: self.ranges.clone(), window: Some(window) })
    }

    /// Gives the map `to` to those keys of `range` that have the same map as its first key, without
    /// moving them. Both maps must place every key in the same set. Returns `None` if a window is
    /// open.
    #[must_use]
    pub fn relabelled(&self, range: &KeyRange, to: u32) -> Option<Self> {
        let from = self.map_of(&range.start);
        self.window.is_none().then(|| self.clone().remapped(range, (from, to), &[]))
    }

    /// Gives the window to another mover. This ends a freeze, because the new mover must copy the
    /// keys before it can hand them over.
    #[must_use]
    pub fn taken_over(&self, mover: OperationId) -> Option<Self> {
        let mut next = self.unfrozen().unwrap_or_else(|| self.clone());
        next.window.as_mut()?.mover = mover;
        Some(next)
    }

    /// Makes requests for the window's keys wait.
    #[must_use]
    pub fn frozen(&self) -> Option<Self> {
        self.stepped(WindowState::Copying, WindowState::Frozen)
    }

    /// Ends a freeze, so that requests continue at the source.
    #[must_use]
    pub fn unfrozen(&self) -> Option<Self> {
        self.stepped(WindowState::Frozen, WindowState::Copying)
    }

    /// Ends a freeze that lasted too long. Unlike [`Self::unfrozen`], this increments the window's
    /// `thaws`.
    #[must_use]
    pub fn thawed(&self) -> Option<Self> {
        let mut next = self.unfrozen()?;
        let window = next.window.as_mut()?;
        window.thaws = window.thaws.saturating_add(1);
        Some(next)
    }

    /// Gives the frozen keys their new map, except those in `behind`, whose ranges must be in key
    /// order and must not overlap.
    #[must_use]
    pub fn handed_over<'k>(&self, behind: impl IntoIterator<Item = &'k KeyRange>) -> Option<Self> {
        let window = self.window()?;
        let next = self.stepped(WindowState::Frozen, WindowState::Clearing)?;
        let behind: Vec<&KeyRange> = behind.into_iter().collect();
        assert!(
            behind.is_sorted_by(|one, next| !one.ends_after(&next.start)),
            "the ranges are in key order"
        );
        Some(next.remapped(&window.range, (window.from, window.to), &behind))
    }

    /// Ends the window's move without a handover, so that its keys keep their map.
    #[must_use]
    pub fn given_up(&self) -> Option<Self> {
        self.stepped(WindowState::Copying, WindowState::Clearing)
            .or_else(|| self.stepped(WindowState::Frozen, WindowState::Clearing))
    }

    /// Removes a window that was cleared.
    #[must_use]
    pub fn closed(&self) -> Option<Self> {
        let is_clearing = self.window()?.state == WindowState::Clearing;
        is_clearing.then(|| Self { ranges: self.ranges.clone(), window: None })
    }

    fn stepped(&self, from: WindowState, to: WindowState) -> Option<Self> {
        let mut next = self.clone();
        next.window.as_mut().filter(|window| window.state == from)?.state = to;
        Some(next)
    }

    fn index_of(&self, key: &[u8]) -> usize {
        self.ranges.partition_point(|(start, _)| **start <= *key) - 1
    }

    fn remapped(mut self, range: &KeyRange, (from, to): (u32, u32), except: &[&KeyRange]) -> Self {
        let mut starts: Vec<&Bytes> = self.ranges.iter().map(|(start, _)| start).collect();
        for KeyRange { start, end } in except.iter().copied().chain([range]) {
            starts.push(start);
            starts.extend(end);
        }
        starts.sort();
        let next_map = |key: &Bytes| {
            let exception = except.get(except.partition_point(|it| !it.ends_after(key)));
            let moves = range.contains(key) && !exception.is_some_and(|it| it.contains(key));
            let map = self.map_of(key);
            if moves && map == from { to } else { map }
        };
        self.ranges = starts.into_iter().map(|start| (start.clone(), next_map(start))).collect();
        self.ranges.dedup_by_key(|(_, map)| *map);
        self
    }

    /// The stored form (docs/internals/format/object.md).
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = Writer::new();
        let is_compressed = self.ranges.len() > PLAIN_RANGES_MAX;
        if is_compressed {
            out.varint(0);
        }
        out.varint(self.ranges.len() as u64);
        let mut previous: &[u8] = &[];
        for (start, map) in &self.ranges {
            let shared = start.iter().zip(previous).take_while(|(one, other)| one == other).count();
            if is_compressed {
                out.varint(shared as u64);
                previous = start;
            }
            out.blob(&start[shared..]);
            out.varint((*map).into());
        }
        if let Some(window) = &self.window {
            out.u8(window.state as u8);
            out.blob(&window.range.start);
            // An empty end stands for `None`, because no range ends at the empty key.
            out.blob(window.range.end.as_deref().unwrap_or_default());
            out.varint(window.from.into());
            out.varint(window.to.into());
            out.id(window.mover.to_bytes());
            out.u8(window.thaws);
        }
        out.into_bytes().into()
    }

    /// The inverse of [`Self::to_bytes`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are malformed, or the ranges are out of order.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(bytes);
        let mut ranges: Vec<(Bytes, u32)> = Vec::new();
        let first = input.varint()?;
        let is_compressed = first == 0;
        let count = if is_compressed { input.varint()? } else { first };
        for _ in 0..count {
            let shared: usize = if is_compressed { input.narrow()? } else { 0 };
            let previous = ranges.last().map_or(&[][..], |(start, _)| start);
            let prefix = previous.get(..shared).ok_or(CodecError::Unknown("key ranges"))?;
            ranges.push((read_bound(&mut input, prefix)?, input.narrow()?));
        }
        let covers_all = ranges.first().is_some_and(|(start, _)| start.is_empty());
        if !covers_all || !ranges.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(CodecError::Unknown("key ranges"));
        }
        let window = if input.remaining() > 0 { Some(read_window(&mut input)?) } else { None };
        input.finish()?;
        Ok(Self { ranges, window })
    }
}

fn read_window(input: &mut Reader<'_>) -> Result<MoveWindow, CodecError> {
    let state = match input.u8()? {
        1 => WindowState::Copying,
        2 => WindowState::Frozen,
        3 => WindowState::Clearing,
        _ => return Err(CodecError::Unknown("window state")),
    };
    let start = read_bound(input, &[])?;
    let end = Some(read_bound(input, &[])?).filter(|end| !end.is_empty());
    let range = KeyRange { start, end };
    if !range.contains(&range.start) {
        return Err(CodecError::Unknown("window range"));
    }
    Ok(MoveWindow {
        range,
        state,
        from: input.narrow()?,
        to: input.narrow()?,
        mover: OperationId::from_bytes(input.array()?),
        thaws: input.u8()?,
    })
}

/// Reads a range's bound: a key, or a key with a zero byte appended.
fn read_bound(input: &mut Reader<'_>, prefix: &[u8]) -> Result<Bytes, CodecError> {
    let bound = Bytes::from([prefix, input.blob()?].concat());
    if bound.len() > limits::KEY_BYTES_MAX + 1 {
        return Err(CodecError::TooLong("key range"));
    }
    Ok(bound)
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const MOVER: OperationId = OperationId(7);

    fn range(start: &'static str, end: Option<&'static str>) -> KeyRange {
        KeyRange { start: start.into(), end: end.map(Bytes::from) }
    }

    fn frozen(range: KeyRange) -> Ownership {
        Ownership::uniform(1).opened(range, 2, MOVER).and_then(|open| open.frozen()).unwrap()
    }

    #[test]
    fn only_the_drawn_steps_are_legal() {
        let idle = Ownership::uniform(1);
        let copying = idle.opened(KeyRange::default(), 2, MOVER).unwrap();
        let states =
            [idle, copying.clone(), copying.frozen().unwrap(), copying.given_up().unwrap()];
        let legal = |step: &dyn Fn(&Ownership) -> Option<Ownership>| {
            states.each_ref().map(|state| u8::from(step(state).is_some()))
        };
        assert_eq!(legal(&|it| it.opened(KeyRange::default(), 2, MOVER)), [1, 0, 0, 0]);
        assert_eq!(legal(&|it| it.relabelled(&KeyRange::default(), 2)), [1, 0, 0, 0]);
        assert_eq!(legal(&|it| it.taken_over(OperationId(8))), [0, 1, 1, 1]);
        assert_eq!(legal(&Ownership::frozen), [0, 1, 0, 0]);
        assert_eq!(legal(&Ownership::thawed), [0, 0, 1, 0]);
        assert_eq!(legal(&|it| it.handed_over([])), [0, 0, 1, 0]);
        assert_eq!(legal(&Ownership::given_up), [0, 1, 1, 0]);
        assert_eq!(legal(&Ownership::closed), [0, 0, 0, 1]);
        assert!(states[2].taken_over(OperationId(8)).unwrap().frozen_window().is_none());
    }

    #[test]
    fn a_hand_over_changes_the_window_except_the_keys_left_behind() {
        let handed = frozen(range("b", Some("e"))).handed_over(&[KeyRange::single(b"c")]).unwrap();
        let maps = ["", "a", "b", "c", "c\0", "d", "e"].map(|key| handed.map_of(key.as_bytes()));
        assert_eq!(maps, [1, 1, 2, 1, 2, 2, 1]);
        let closed = handed.closed().unwrap();
        assert_eq!(closed.next_range(2, &"b".into()), Some((KeyRange::single(b"c"), 1)));
        assert_eq!(closed.next_range(2, &"f".into()), Some((range("f", None), 1)));
        assert_eq!(closed.next_range(1, &Bytes::new()), None, "an older goal moves nothing");
        let within = range("a", Some("f"));
        let left = [range("a", Some("b")), KeyRange::single(b"c"), range("e", Some("f"))];
        assert!(closed.ranges_of(1, &within).eq(left));
        assert_eq!(closed.relabelled(&KeyRange::default(), 2), Some(Ownership::uniform(2)));
    }

    /// Every key that consists of one or two of the bytes in `digits`, in order.
    fn all_keys() -> Vec<Bytes> {
        let digits = [0, 1, b'a', 0xff];
        let under =
            |first| digits.map(|second| vec![first, second]).into_iter().chain([vec![first]]);
        let mut keys: Vec<Bytes> = digits.into_iter().flat_map(under).map(Bytes::from).collect();
        keys.sort();
        keys
    }

    proptest! {
        /// The model checker follows only one key. This test shows that every key of a bucket
        /// behaves like that key: its map changes only when a window that contains the key is
        /// handed over, and the key is not left behind.
        #[test]
        fn ranges_place_keys_like_a_table_of_all_keys(
            windows in vec((2_u32..5, 0_usize..20, 0_usize..24, any::<u32>()), 1..12),
        ) {
            let keys = all_keys();
            let mut table = vec![1; keys.len()];
            let mut ownership = Ownership::uniform(1);
            for (goal, cursor, last, left_behind) in windows {
                let Some((mut range, from)) = ownership.next_range(goal, &keys[cursor]) else {
                    prop_assert!(table[cursor..].iter().all(|map| *map >= goal));
                    continue;
                };
                if let Some(last) = keys.get(last).filter(|last| **last >= range.start) {
                    range.end = KeyRange::single(last).end;
                }
                let mut behind = Vec::new();
                for (at, key) in keys.iter().enumerate().filter(|(_, key)| range.contains(key)) {
                    if (left_behind >> at) % 4 == 0 {
                        behind.push(KeyRange::single(key));
                    } else if table[at] == from {
                        table[at] = goal;
                    }
                }
                let frozen = ownership.opened(range, goal, MOVER).unwrap().frozen().unwrap();
                let handed = frozen.handed_over(&behind).unwrap();
                prop_assert_eq!(&Ownership::from_bytes(&handed.to_bytes()).unwrap(), &handed);
                ownership = handed.closed().unwrap();
                let maps: Vec<u32> = keys.iter().map(|key| ownership.map_of(key)).collect();
                prop_assert_eq!(&maps, &table);
            }
        }
    }

    #[test]
    fn many_ranges_are_stored_without_their_common_prefixes() {
        let single = |at| KeyRange::single(format!("{at:0100}").as_bytes());
        let keys: Vec<KeyRange> = (0..200).map(single).collect();
        let handed = frozen(KeyRange::default()).handed_over(&keys).unwrap().closed().unwrap();
        let bytes = handed.to_bytes();
        assert!(bytes.len() < 10 * keys.len(), "{}", bytes.len());
        assert_eq!(Ownership::from_bytes(&bytes), Ok(handed));
        assert!((0..bytes.len()).all(|cut| Ownership::from_bytes(&bytes[..cut]).is_err()));
        assert!(Ownership::from_bytes(&[0, 1, 5, 0, 1]).is_err(), "a prefix of no key");
    }

    #[test]
    fn the_stored_form_round_trips_and_damage_is_an_error() {
        let handed = frozen(range("b", None)).handed_over(&[KeyRange::single(b"c")]).unwrap();
        let bytes = handed.to_bytes();
        assert_eq!(Ownership::from_bytes(&bytes).as_ref(), Ok(&handed));
        let without_window = handed.closed().unwrap().to_bytes().len();
        for cut in (0..bytes.len()).filter(|cut| *cut != without_window) {
            assert!(Ownership::from_bytes(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        assert!(Ownership::from_bytes(&[0]).is_err(), "no range");
        assert!(Ownership::from_bytes(&[1, 1, b'a', 1]).is_err(), "keys before the first range");
    }
}
