//! Receives files by Xet. A client asks whether the hub knows the first chunk of each file, sends
//! the chunks that it was not offered in xorbs, and then a shard that says how they make up files.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_hub_format::HubStore as _;
use holdfast_hub_xet::{
    chunk::{self, XetChunk},
    shard::{self, ShardWriter, XetFile, XetShard},
};
use holdfast_macros::dyn_async;
use http::{Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;

use super::{
    body::read_document,
    chunk_lists::{self, LISTED_BYTES_MIN, LISTED_CHUNKS_MAX},
    limits::DOCUMENT_BYTES_MAX,
    memory::MemoryLease,
    pieces::{self, NewPiece, PieceFormat},
    request::{BranchHead, PushResult, RepoPush, check_name},
    route::SESSION_DIGITS,
    sessions::{self, FinishedWork},
    staging::{
        self, RangeSource, RepoObject, SHARD, SourceRange, StagedKind, StagedUploads, StagedWriter,
    },
};
use crate::{
    response::{HubBody, HubError, json_response, set_header},
    xet,
};

/// `huggingface_hub` 1.2 to 1.18 reuse a session's URL for the next push if its token has more than
/// a minute left. A transfer that takes longer renews its token, and keeps the URL.
const ACCESS_SECONDS: u64 = 45;

/// An offered piece is named by these digits and its upload ID.
const PIECE_PREFIX: &str = "00000000000000000000000000000000";

/// A client splits its shard at 64 MiB, of which it sends about three quarters.
const SOLE_SHARD_BYTES_MAX: usize = 32 << 20;

/// A session with several shards is released an hour after each.
const SHARD_PAUSES_PER_DAY: u32 = 24;

/// The most chunks that the request for a shard keeps in memory.
const LOADED_CHUNKS_MAX: usize = 2 * LISTED_CHUNKS_MAX;

/// A piece, or a slice of a stored file.
struct KnownXorb {
    source: RangeSource,
    /// Its offset in the source.
    start: u64,
    ends: Vec<u32>,
    /// Empty if a node of release 0.5 has staged it.
    chunks: Vec<XetChunk>,
}

/// Finds the xorbs that a shard names.
struct XorbFinder<'a> {
    push: &'a RepoPush,
    session: &'a str,
    staged: &'a StagedUploads<'a>,
    known: BTreeMap<String, KnownXorb>,
    loaded_chunks: usize,
}

/// Names a new session's URL. Clients remember for weeks which xorbs they have sent to a URL, and
/// would not send them again after they have been deleted here.
pub(super) fn begin(push: &RepoPush, branch: &str) -> PushResult {
    let mut session = staging::new_session()?;
    if push.client.stores_by_content() && check_name(branch).is_ok() {
        session += &hex::encode(branch);
    }
    let route = format!("xet-write/{session}");
    Ok(xet::describe_access(&push.client, &push.repository, &route, ACCESS_SECONDS)?)
}

/// The branch of a session. Below cluster level 8, a session names none. It is then offered
/// nothing, because a node of release 0.5 may get its other requests.
fn branch_of(session: &str) -> Option<String> {
    let digits = session.get(SESSION_DIGITS..).filter(|it| !it.is_empty())?;
    String::from_utf8(hex::decode(digits).ok()?).ok()
}

/// Tells a client the chunks of the stored files that start with the chunk `name`, and of the
/// interrupted pushes of such files.
#[dyn_async]
pub(super) async fn offer_chunks(
    push: &RepoPush,
    session: &str,
    name: &str,
    memory: &mut MemoryLease,
) -> PushResult {
    let unknown = || HubError::new(StatusCode::NOT_FOUND, "NotFound", "the chunk is not known");
    branch_of(session).ok_or_else(unknown)?;
    let mut lists = Vec::new();
    let mut chunks = 0;
    for name in chunk_lists::find(push, name).await? {
        if chunks < LISTED_CHUNKS_MAX
            && let Some(list) = chunk_lists::read(push, &name).await?
        {
            chunks += list.chunks.len();
            memory.grow_to(2 * chunks * shard::RECORD_BYTES).await;
            lists.push(list);
        }
    }
    let mut offer = ShardWriter::default();
    if !chunk::is_sampled(name) && sessions::join_group(push, session, name).await? {
        let staged = StagedUploads::list(push, "").await?;
        for piece in sessions::offered_pieces(&staged, session) {
            if offer.added_bytes() < DOCUMENT_BYTES_MAX {
                let chunks = staged.read_chunks(piece).await?;
                offer.add_xorb(&format!("{PIECE_PREFIX}{}", piece.id), &chunks);
                memory.grow_to(2 * offer.added_bytes()).await;
            }
        }
    }
    // The newest file comes last and wins, because it is the least likely to be pruned.
    while let Some(list) = lists.pop() {
        for (slice, chunks) in list.slices() {
            offer.add_xorb(&slice, chunks);
        }
    }
    if offer.added_bytes() == 0 {
        return Err(unknown().into());
    }
    let body = Full::new(Bytes::from(offer.finish())).map_err(|never| match never {});
    let mut response = Response::new(HubBody::new(body));
    set_header(&mut response, "content-type", "application/octet-stream");
    Ok(response)
}

#[dyn_async]
pub(super) async fn stage_xorb(
    push: &RepoPush,
    session: &str,
    hash: &str,
    body: &mut Incoming,
    memory: MemoryLease,
) -> PushResult {
    let format = PieceFormat::Xorb;
    let piece = NewPiece { session: session.to_owned(), name: hash.to_owned(), format };
    pieces::receive(push, piece, body, memory).await?;
    Ok(json_response(r#"{"was_inserted":true}"#.to_owned()))
}

/// Writes a recipe for each file that the branch does not have. Clients leave the others out of
/// their commit, and send none if nothing is left, so their pieces are released here.
#[dyn_async]
pub(super) async fn stage_shard(
    push: &RepoPush,
    session: &str,
    body: &mut Incoming,
    memory: &mut MemoryLease,
) -> PushResult {
    let bytes = read_document(body, memory).await?;
    let is_small = bytes.len() < SOLE_SHARD_BYTES_MAX;
    let XetShard { files, xorbs } = shard::parse(&bytes).map_err(invalid_shard)?;
    drop(bytes);
    let marker = StagedWriter::create(push, session, SHARD).await?;
    let staged = stage_files(push, session, &files).await;
    marker.abort().await;
    let staged = staged?;
    let mut pieces = staged.of_session(session);
    pieces.retain(|it| it.kind() == StagedKind::Piece);
    // Early clients, which do not name themselves, send each 256 files in a transfer of its own.
    // The next one may use the pieces of this one.
    let agent = push.client.user_agent();
    let is_last = files.len() < 128 || agent.contains("hf_hub/") || agent.contains("hf-hub/");
    let work = FinishedWork::of_session(session);
    if is_small && is_last && pieces.iter().all(|it| xorbs.contains(it.name())) {
        sessions::release(push, &work).await;
    } else {
        sessions::release_later(push, work, push.node.day() / SHARD_PAUSES_PER_DAY);
    }
    Ok(json_response(r#"{"result":1}"#.to_owned()))
}

/// Returns what was staged before.
async fn stage_files<'a>(
    push: &'a RepoPush,
    session: &str,
    files: &[XetFile],
) -> PushResult<StagedUploads<'a>> {
    let staged = StagedUploads::list(push, "").await?;
    let head = match branch_of(session) {
        Some(branch) => push.head(&branch).await,
        None => Ok(BranchHead::default()),
    };
    let stored = match head {
        // The commit is refused in words that the client shows.
        Err(error) if !error.0.is_transient() => BTreeMap::new(),
        head => staging::stored_files(push, &head?),
    };
    let known = BTreeMap::new();
    let mut finder = XorbFinder { push, session, staged: &staged, known, loaded_chunks: 0 };
    for file in files {
        stage_file(&mut finder, file, stored.get(&file.sha256)).await?;
    }
    Ok(staged)
}

/// A file with a xorb that is gone gets no recipe. Its commit then asks for another push, unless
/// the repository has the file.
async fn stage_file(
    finder: &mut XorbFinder<'_>,
    file: &XetFile,
    stored: Option<&(RepoObject, u64)>,
) -> PushResult<()> {
    if stored.is_some_and(|(_, size)| *size < LISTED_BYTES_MIN) {
        return Ok(());
    }
    let mut ranges: Vec<SourceRange> = Vec::new();
    let mut chunks = Vec::new();
    let mut has_chunks = branch_of(finder.session).is_some();
    for term in &file.terms {
        finder.load(&term.xorb).await?;
        let Some(xorb) = finder.known.get(&term.xorb) else { return Ok(()) };
        let range = term.locate(&xorb.ends).ok_or_else(|| invalid_shard("a term does not fit"))?;
        let range = xorb.start + range.start..xorb.start + range.end;
        match ranges.last_mut() {
            Some(last) if last.0 == xorb.source && last.1.end == range.start => {
                last.1.end = range.end;
            }
            _ => ranges.push(SourceRange(xorb.source.clone(), range)),
        }
        let run = xorb.chunks.get(term.chunks.clone()).unwrap_or_default();
        has_chunks &= !run.is_empty();
        chunks.extend_from_slice(&run[..run.len().min(LISTED_CHUNKS_MAX - chunks.len())]);
    }
    let size: u64 = ranges.iter().map(SourceRange::length).sum();
    if !has_chunks || size < LISTED_BYTES_MIN {
        chunks.clear();
    }
    let XorbFinder { push, session, .. } = *finder;
    match stored {
        // The file may have been stored in a way that has left no list.
        Some((object, stored_size)) if size == *stored_size => {
            chunk_lists::record(push, object, &chunks).await;
        }
        Some(_) => {}
        None => staging::write_recipe(push, session, &file.sha256, (&ranges, &chunks)).await?,
    }
    Ok(())
}

#[dyn_async]
impl XorbFinder<'_> {
    /// Adds the xorb to `known`, unless it is gone.
    async fn load(&mut self, name: &str) -> PushResult<()> {
        if self.known.contains_key(name) {
            return Ok(());
        }
        if self.loaded_chunks > LOADED_CHUNKS_MAX {
            self.known.clear();
            self.loaded_chunks = 0;
        }
        let staged = self.staged;
        let mut piece = staged.find_piece(self.session, name).await?;
        if piece.is_none() {
            let offered = name.strip_prefix(PIECE_PREFIX).and_then(|id| staged.get(id));
            piece = offered.map(|upload| (upload, Vec::new()));
        }
        if let Some((upload, ends)) = piece {
            let chunks = staged.read_chunks(upload).await?;
            let ends = if ends.is_empty() { chunk::ends(&chunks) } else { ends };
            self.add(name, RangeSource::Piece(upload.id.to_string()), 0, (ends, chunks));
        } else if let Some(list) = chunk_lists::read_for_slice(self.push, name).await? {
            let mut start = 0;
            for (slice, chunks) in list.slices() {
                let ends = chunk::ends(chunks);
                let length = u64::from(ends.last().copied().unwrap_or(0));
                let source = RangeSource::Object(list.object.clone());
                self.add(&slice, source, start, (ends, chunks.to_vec()));
                start += length;
            }
        }
        Ok(())
    }

    fn add(
        &mut self,
        name: &str,
        source: RangeSource,
        start: u64,
        (ends, chunks): (Vec<u32>, Vec<XetChunk>),
    ) {
        if !ends.is_empty() {
            self.loaded_chunks += ends.len();
            self.known.insert(name.to_owned(), KnownXorb { source, start, ends, chunks });
        }
    }
}

fn invalid_shard(why: &str) -> HubError {
    HubError::bad_request(format!("the shard is not valid: {why}"))
}
