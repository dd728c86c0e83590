//! Decodes and verifies bodies in aws-chunked framing (S3 API, "Transferring payload in multiple
//! chunks"), with and without trailers.
//!
//! The decoder's states are a chunk's first line, its data, the CRLF after the data, and the rest
//! of the body after the final chunk:
//!
//! ```text
//! Line --"size"--> Data --last byte--> DataEnd --CRLF--> Line
//!   \--"0"--> Rest: trailers, to the end of the body
//! ```
//!
//! Unsigned chunks are passed on as their bytes arrive, because SDKs send gigabytes in one chunk.
//!
//! Signed chunks are buffered until several have arrived. Each signature covers the SHA-256 of its
//! chunk, and these hashes are independent, so the CPU can compute several at once
//! (`holdfast-hashes`). Computing them one at a time would be half of a PUT's work on CPUs without
//! SHA extensions.
//!
//! A signed chunk that is long, or whose client is slow, is also passed on as it arrives, and is
//! verified at its end. The reader gets the error for a wrong signature before the body ends, and
//! then stores nothing (INV-GATE-1).
//!
//! A body that ends in any state but `Rest` is refused, because only the final, empty chunk shows
//! that the body is complete.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use futures::Stream;
use holdfast_engine_api::StoreError;
use holdfast_hashes::{Sha256, Sha256Function, digests, streams_at_once};
use holdfast_sigv4::Chain;
use tokio::time::Sleep;

use crate::error::{cut_off, rejected};

/// The limit for a chunk's first line, which has its size, its signature and CRLF.
const LINE_BYTES_MAX: usize = 1024;

/// The limit for the trailers, which are a few checksums and a signature.
const TRAILERS_BYTES_MAX: usize = 16 << 10;

/// Buffered chunks are verified once they have this many bytes, even if more could be hashed at
/// once. A longer chunk is not buffered. This limits the memory of one upload.
const GROUP_BYTES: usize = 1 << 20;

/// Consecutive pieces shorter than this are copied into one buffer.
const SHORT_BYTES: usize = 1 << 10;

/// How long buffered bytes wait for more chunks from a slow client. This is well below the time
/// after which an upload counts as paused.
const BUFFER_WAIT_MAX: Duration = Duration::from_millis(100);

/// The position in the framing.
enum FramingState {
    /// In the first line of a chunk.
    Line(Vec<u8>),
    /// In a chunk's data, with this many bytes left.
    Data(u64),
    /// After a chunk's data, with this many bytes of the CRLF received.
    DataEnd(usize),
    /// After the first line of the final chunk.
    Rest(Vec<u8>),
    Ended,
}

/// A signed chunk and the signature it came with.
struct Chunk {
    signature: String,
    pieces: Vec<Bytes>,
    /// A copy of the consecutive short pieces that follow `pieces`.
    short: BytesMut,
    /// The hash of the data passed on so far; `None` while the chunk is buffered.
    passed: Option<Box<Sha256>>,
}

impl Chunk {
    /// Buffers a piece of the chunk's data. Short pieces are copied, because each piece keeps its
    /// whole receive buffer alive. If a client sent single bytes, a chunk could otherwise take a
    /// hundred times its length in memory.
    fn push(&mut self, piece: Bytes) {
        if piece.len() < SHORT_BYTES {
            self.short.extend_from_slice(&piece);
        } else {
            self.join_short();
            self.pieces.push(piece);
        }
    }

    /// Removes and returns the buffered data.
    fn take(&mut self) -> Vec<Bytes> {
        self.join_short();
        std::mem::take(&mut self.pieces)
    }

    fn join_short(&mut self) {
        if !self.short.is_empty() {
            self.pieces.push(self.short.split().freeze());
        }
    }
}

/// Decodes an aws-chunked body into a stream of its data.
pub(crate) struct AwsChunkedBody {
    inner: s3s::Body,
    chain: Option<Chain>,
    has_trailers: bool,
    trailers: Vec<(String, String)>,
    state: FramingState,
    /// Signed chunks that are not verified yet. The last may be incomplete, and the data of the
    /// first may already have been passed on.
    chunks: Vec<Chunk>,
    waiting_bytes: usize,
    /// The timer after which buffered data is passed on, however little there is.
    due: Option<Pin<Box<Sleep>>>,
    out: VecDeque<Bytes>,
}

impl AwsChunkedBody {
    pub(crate) fn new(inner: s3s::Body, chain: Option<Chain>, has_trailers: bool) -> Self {
        Self {
            inner,
            chain,
            has_trailers,
            trailers: Vec::new(),
            state: FramingState::Line(Vec::new()),
            chunks: Vec::new(),
            waiting_bytes: 0,
            due: None,
            out: VecDeque::new(),
        }
    }

    pub(crate) fn trailer(&self, name: &str) -> Option<&str> {
        let found = self.trailers.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    fn take_in(&mut self, mut bytes: Bytes) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            match &mut self.state {
                FramingState::Line(line) => {
                    if take_line(line, &mut bytes)? {
                        let line = std::mem::take(line);
                        self.begin_chunk(&line)?;
                    }
                }
                FramingState::Data(left) => {
                    let count = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
                    *left -= count as u64;
                    if *left == 0 {
                        self.state = FramingState::DataEnd(0);
                    }
                    self.take_data(bytes.split_to(count));
                }
                FramingState::DataEnd(seen) => {
                    if b"\r\n".get(*seen) != Some(&bytes.get_u8()) {
                        return Err(malformed());
                    }
                    *seen += 1;
                    if *seen == 2 {
                        self.state = FramingState::Line(Vec::new());
                        self.end_chunk()?;
                    }
                }
                FramingState::Rest(rest) => {
                    rest.extend_from_slice(&bytes);
                    if rest.len() > TRAILERS_BYTES_MAX {
                        return Err(bad_trailers());
                    }
                    return Ok(());
                }
                FramingState::Ended => return Ok(()),
            }
        }
        Ok(())
    }

    fn take_data(&mut self, piece: Bytes) {
        match self.chunks.last_mut() {
            Some(Chunk { passed: Some(hash), .. }) => {
                hash.update(&piece);
                self.out.push_back(piece);
            }
            Some(chunk) => {
                self.waiting_bytes += piece.len();
                chunk.push(piece);
            }
            None => self.out.push_back(piece),
        }
    }

    fn begin_chunk(&mut self, line: &[u8]) -> Result<(), StoreError> {
        let size = chunk_size(line)?;
        if self.chain.is_some() {
            let line = str::from_utf8(line).map_err(|_| malformed())?;
            let line = line.strip_suffix("\r\n").ok_or_else(malformed)?;
            let signature = line.split_once(";chunk-signature=");
            let signature = signature.ok_or_else(malformed)?.1.to_owned();
            let is_long = size > GROUP_BYTES as u64;
            if is_long {
                self.verify()?;
            }
            let passed = is_long.then(|| Box::new(Sha256::new()));
            let (pieces, short) = (Vec::new(), BytesMut::new());
            self.chunks.push(Chunk { signature, pieces, short, passed });
        }
        self.state =
            if size == 0 { FramingState::Rest(Vec::new()) } else { FramingState::Data(size) };
        if size == 0 { self.verify() } else { Ok(()) }
    }

    /// The number of chunks that have arrived completely: all, or all but the last.
    fn whole_chunks(&self) -> usize {
        let is_within = matches!(self.state, FramingState::Data(_) | FramingState::DataEnd(_));
        self.chunks.len() - usize::from(is_within && !self.chunks.is_empty())
    }

    /// Ready when the unverified chunks have waited [`BUFFER_WAIT_MAX`] for more data.
    fn poll_due(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_held = self.chunks.iter().any(|chunk| chunk.passed.is_none());
        if !is_held && self.whole_chunks() == 0 {
            return Poll::Pending;
        }
        let due = self.due.get_or_insert_with(|| Box::pin(tokio::time::sleep(BUFFER_WAIT_MAX)));
        due.as_mut().poll(context)
    }

    /// Passes on all buffered data: complete chunks after verifying them, and the start of an
    /// incomplete chunk unverified.
    fn pass(&mut self) -> Result<(), StoreError> {
        self.verify()?;
        if let Some(chunk) = self.chunks.last_mut() {
            let pieces = chunk.take();
            let hash = chunk.passed.get_or_insert_default();
            pieces.iter().for_each(|piece| hash.update(piece));
            self.out.extend(pieces);
        }
        Ok(())
    }

    /// Verifies the chunks if enough have arrived to be hashed together.
    fn end_chunk(&mut self) -> Result<(), StoreError> {
        let is_enough = self.chunks.len() >= streams_at_once::<Sha256Function>();
        if is_enough || self.waiting_bytes >= GROUP_BYTES { self.verify() } else { Ok(()) }
    }

    /// Verifies the signatures of all complete chunks, and then passes on their data.
    fn verify(&mut self) -> Result<(), StoreError> {
        (self.due, self.waiting_bytes) = (None, 0);
        let part = self.chunks.split_off(self.whole_chunks());
        let Some(chain) = &mut self.chain else { return Ok(()) };
        let mut chunks = std::mem::replace(&mut self.chunks, part);
        assert!(
            chunks.iter().skip(1).all(|chunk| chunk.passed.is_none()),
            "only the first chunk can have been passed on already"
        );
        let passed = chunks.first_mut().and_then(|chunk| chunk.passed.take());
        let data: Vec<Vec<Bytes>> = chunks.iter_mut().map(Chunk::take).collect();
        let held = &data[usize::from(passed.is_some())..];
        let hashes = passed.map(|hash| hash.finish()).into_iter();
        let hashes = hashes.chain(digests::<Sha256Function>(held));
        for (chunk, hash) in chunks.iter().zip(hashes) {
            if !chain.verify_chunk(&chunk.signature, hash) {
                return Err(rejected("SignatureDoesNotMatch", ""));
            }
        }
        self.out.extend(data.into_iter().flatten());
        Ok(())
    }

    /// Checks, at the end of the input, that the body is complete.
    fn end(&mut self) -> Result<(), StoreError> {
        match std::mem::replace(&mut self.state, FramingState::Ended) {
            FramingState::Ended => Ok(()),
            FramingState::Rest(rest) => self.take_trailers(&rest),
            _ => Err(rejected(
                "IncompleteBody",
                "the aws-chunked body ended before its last, empty chunk",
            )),
        }
    }

    fn take_trailers(&mut self, rest: &[u8]) -> Result<(), StoreError> {
        let (mut trailers, signature) = trailers(rest).ok_or_else(bad_trailers)?;
        if !self.has_trailers {
            // Clients that announced no trailers may end with an empty line.
            return if trailers.is_empty() { Ok(()) } else { Err(malformed()) };
        }
        trailers.sort_unstable();
        if let Some(chain) = &self.chain {
            let text: String =
                trailers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
            let signature = signature.ok_or_else(bad_trailers)?;
            if !chain.ends_with(&signature, &text) {
                return Err(rejected("SignatureDoesNotMatch", ""));
            }
        }
        self.trailers = trailers;
        Ok(())
    }
}

/// Parses the trailers into pairs with lower-case names, and the trailer signature. SDKs end the
/// lines with either LF or CRLF.
fn trailers(rest: &[u8]) -> Option<(Vec<(String, String)>, Option<String>)> {
    let (mut found, mut signature) = (Vec::new(), None);
    for line in str::from_utf8(rest).ok()?.lines().filter(|line| !line.trim().is_empty()) {
        let (name, value) = line.split_once(':')?;
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim().to_owned());
        match name.as_str() {
            "x-amz-trailer-signature" => signature = Some(value),
            _ => found.push((name, value)),
        }
    }
    Some((found, signature))
}

/// Moves bytes into `line`, up to and including LF. Returns true once the line is complete.
fn take_line(line: &mut Vec<u8>, bytes: &mut Bytes) -> Result<bool, StoreError> {
    let end = bytes.iter().position(|byte| *byte == b'\n');
    let piece = bytes.split_to(end.map_or(bytes.len(), |end| end + 1));
    if line.len() + piece.len() > LINE_BYTES_MAX {
        return Err(malformed());
    }
    line.extend_from_slice(&piece);
    Ok(end.is_some())
}

/// Parses the size in a chunk's first line, which must end in LF or CRLF.
fn chunk_size(line: &[u8]) -> Result<u64, StoreError> {
    let line = str::from_utf8(line).ok().and_then(|line| line.strip_suffix('\n'));
    let line = line.map(|line| line.strip_suffix('\r').unwrap_or(line));
    let digits = line.filter(|line| !line.contains('\r')).and_then(|line| line.split(';').next());
    let digits = digits.filter(|digits| !digits.starts_with('+'));
    digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()).ok_or_else(malformed)
}

fn malformed() -> StoreError {
    rejected("InvalidRequest", "the aws-chunked framing is malformed")
}

fn bad_trailers() -> StoreError {
    rejected("MalformedTrailerError", "")
}

impl Stream for AwsChunkedBody {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(bytes) = self.out.pop_front() {
                return Poll::Ready(Some(Ok(bytes)));
            }
            let taken = match Pin::new(&mut self.inner).poll_next(context) {
                Poll::Pending => {
                    ready!(self.poll_due(context));
                    self.pass()
                }
                Poll::Ready(Some(Err(error))) => Err(cut_off(&error)),
                Poll::Ready(Some(Ok(bytes))) => self.take_in(bytes),
                Poll::Ready(None) => return Poll::Ready(self.end().err().map(Err)),
            };
            if let Err(error) = taken {
                self.state = FramingState::Ended;
                return Poll::Ready(Some(Err(error)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_sigv4::SigningKey;

    use super::*;

    fn chain() -> Chain {
        Chain::new(SigningKey::new("secret", "20260101", "r", "s3"), "20260101T000000Z", "seed")
    }

    /// A body in two signed chunks, with a signed trailer if wanted.
    fn signed(trailer: Option<&str>) -> Vec<u8> {
        let (mut chain, mut out) = (chain(), Vec::new());
        for data in [&b"abc"[..], b"defg", b""] {
            let hash = holdfast_hashes::Sha256::digest(data);
            let line = format!("{:x};chunk-signature={}\r\n", data.len(), chain.sign(hash));
            let end: &[u8] = if data.is_empty() { b"" } else { b"\r\n" };
            out.extend([line.as_bytes(), data, end].concat());
        }
        if let Some(trailer) = trailer {
            let signature = chain.sign_trailers(&format!("{trailer}\n"));
            out.extend(
                format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n").into_bytes(),
            );
        }
        [out, b"\r\n".to_vec()].concat()
    }

    /// A signed chunk that arrives byte by byte is buffered compactly, and is passed on when its
    /// client pauses. Its signature is still verified at its end.
    #[test]
    fn what_is_held_of_chunks_is_bounded() {
        let data = vec![b'x'; 5000];
        let signature = chain().sign(holdfast_hashes::Sha256::digest(&data));
        for (last, is_right) in [(&b"x"[..], true), (b"y", false)] {
            let mut slow = AwsChunkedBody::new(s3s::Body::empty(), Some(chain()), false);
            let line = format!("{:x};chunk-signature={signature}\r\n", data.len());
            slow.take_in(line.into()).unwrap();
            (0..4000).for_each(|_| slow.take_in(Bytes::from_static(b"x")).unwrap());
            assert_eq!((slow.chunks[0].pieces.len(), slow.chunks[0].short.len()), (0, 4000));
            slow.pass().unwrap();
            assert_eq!((slow.chunks[0].pieces.len(), slow.chunks[0].short.len()), (0, 0));
            slow.take_in(Bytes::from_static(&[b'x'; 999])).unwrap();
            slow.take_in(Bytes::from_static(last)).unwrap();
            assert_eq!(slow.out.iter().map(Bytes::len).sum::<usize>(), 5000);
            slow.take_in(Bytes::from_static(b"\r\n")).unwrap();
            assert_eq!(slow.pass().is_ok(), is_right);
        }
    }

    /// A long chunk between two short ones is decoded in order, and is refused if one of its bytes
    /// is changed.
    #[test]
    fn long_chunks_pass() {
        let long = vec![b'l'; GROUP_BYTES + 1];
        let (mut signing, mut body) = (chain(), Vec::new());
        for data in [&b"abc"[..], &long, b"defg", b""] {
            let signature = signing.sign(holdfast_hashes::Sha256::digest(data));
            body.extend(format!("{:x};chunk-signature={signature}\r\n", data.len()).into_bytes());
            body.extend([data, b"\r\n"].concat());
        }
        let whole = [&b"abc"[..], &long, b"defg"].concat();
        assert_eq!(
            read(&body, 1000, Some(chain()), false).as_deref(),
            Ok(str::from_utf8(&whole).unwrap())
        );
        body[5000] = b'm';
        assert_eq!(read(&body, 1000, Some(chain()), false), Err("SignatureDoesNotMatch"));
    }

    /// Decodes a body that arrives in two pieces, split at `cut`. Returns its data followed by the
    /// value of its trailer `a`, or the error code.
    fn read(body: &[u8], cut: usize, chain: Option<Chain>, trailers: bool) -> Result<String, &str> {
        let mut chunked = AwsChunkedBody::new(s3s::Body::empty(), chain, trailers);
        let (left, right) = body.split_at(cut);
        let pieces = [left, right].map(Bytes::copy_from_slice);
        let taken = pieces.into_iter().try_for_each(|piece| chunked.take_in(piece));
        match taken.and_then(|()| chunked.end()) {
            Err(StoreError::BodyRejected { code, .. }) => Err(code),
            Err(other) => panic!("{other}"),
            Ok(()) => {
                let data = chunked.out.iter().flatten().copied().collect();
                let trailer = chunked.trailer("a").unwrap_or_default();
                Ok(String::from_utf8(data).expect("text") + trailer)
            }
        }
    }

    /// A body decodes to the same data wherever the network splits it, with and without signatures
    /// and trailers.
    #[test]
    fn bodies_are_cut_anywhere() {
        let plain = b"3\r\nabc\r\n4\r\ndefg\r\n0\r\nA: 1\r\n\r\n".to_vec();
        for (body, chain, trailers, expected) in [
            (plain, None, true, "abcdefg1"),
            (signed(None), Some(chain()), false, "abcdefg"),
            (signed(Some("a:1")), Some(chain()), true, "abcdefg1"),
        ] {
            for cut in 0..=body.len() {
                let read = read(&body, cut, chain.clone(), trailers);
                assert_eq!(read.as_deref(), Ok(expected), "cut at {cut}");
            }
        }
    }

    /// A signed body is refused if one of its bytes is changed, or if it is truncated.
    #[test]
    fn signed_bodies_are_whole_or_refused() {
        let body = signed(Some("a:1"));
        let end = body.len() - "\r\n\r\n".len();
        let behind_the_trailer = body.len() - "\r\nx-amz-trailer-signature:\r\n\r\n".len() - 64;
        for at in (0..end).filter(|at| !(behind_the_trailer..behind_the_trailer + 2).contains(at)) {
            let mut other = body.clone();
            other[at] ^= 1;
            assert!(read(&other, 0, Some(chain()), true).is_err(), "changed at {at}");
            let short = read(&body[..at], 0, Some(chain()), true);
            assert!(short.is_err(), "ended at {at}: {short:?}");
        }
    }

    /// Malformed framing, overlong lines, overlong trailers and a missing final chunk are refused.
    #[test]
    fn nonsense_is_refused() {
        let lines = [&b"zz\r\n"[..], b"+3\r\nabc\r\n", b"3\r\nabcd\r\n", &[b'1'; 2000]];
        for bad in lines.into_iter().chain([&b"3\rx\r\nabc\r\n"[..], b"3;\xff\r\nabc\r\n"]) {
            assert_eq!(read(bad, 0, None, true), Err("InvalidRequest"), "{bad:?}");
        }
        let endless = [b"0\r\n".to_vec(), vec![b'a'; TRAILERS_BYTES_MAX + 1]].concat();
        assert_eq!(read(&endless, 0, None, true), Err("MalformedTrailerError"));
        assert_eq!(read(b"3\r\nabc\r\n", 0, None, true), Err("IncompleteBody"));
    }
}
