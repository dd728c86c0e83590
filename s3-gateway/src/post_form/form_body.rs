//! A streaming parser for the parts of a form (RFC 2046, 5.1.1; RFC 7578). The *head* of a part is
//! its header lines.
//!
//! ```text
//! --boundary CRLF  head CRLF CRLF data  CRLF--boundary CRLF  head ...  CRLF--boundary--
//! ```
//!
//! Existing parsers for `multipart/form-data` read ahead as much as a client sends, and do not
//! limit the size of a head. This parser buffers only one *piece* of the body: one chunk of bytes
//! as the HTTP server delivers it.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream as _;
use holdfast_engine_api::StoreError;
use memchr::memmem::Finder;
use s3s::S3Result;

use crate::{
    error::{cut_off, rejected, s3_error},
    post_form::{
        FIELDS_BYTES_MAX, MALFORMED,
        splitter::{FormEvent, Splitter},
        too_large,
    },
};

/// The delimiter up to which to read.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The empty line after a part's head.
    Head,
    /// The boundary after a part's data.
    Part,
}

/// The searchers for the two delimiters.
struct Ends {
    head: Finder<'static>,
    part: Finder<'static>,
}

impl Ends {
    const fn text(&self, end: End) -> &Finder<'static> {
        match end {
            End::Head => &self.head,
            End::Part => &self.part,
        }
    }
}

/// A request body that is split into parts as it is read.
pub(super) struct FormBody {
    inner: s3s::Body,
    splitter: Splitter,
    ends: Ends,
    /// How many more bytes are allowed before the file starts.
    left: usize,
}

impl FormBody {
    pub(super) fn new(inner: s3s::Body, boundary: &str) -> Self {
        let mut splitter = Splitter::default();
        // Supply the CRLF that the first boundary lacks, so that all boundaries look the same.
        splitter.push(Bytes::from_static(b"\r\n"));
        let head = Finder::new(b"\r\n\r\n");
        let part = Finder::new(&format!("\r\n--{boundary}")).into_owned();
        Self { inner, splitter, ends: Ends { head, part }, left: FIELDS_BYTES_MAX }
    }

    /// Reads everything up to `end`. These bytes count towards [`FIELDS_BYTES_MAX`], the limit for
    /// the data before the file.
    pub(super) async fn read(&mut self, end: End) -> S3Result<Vec<u8>> {
        let mut read = Vec::new();
        loop {
            let next = poll_fn(|context| self.poll_data(end, context)).await.map_err(s3_error)?;
            let count = next.as_ref().map_or(self.ends.text(end).needle().len(), Bytes::len);
            self.left = self.left.checked_sub(count).ok_or_else(too_large)?;
            match next {
                Some(bytes) => read.extend_from_slice(&bytes),
                None => return Ok(read),
            }
        }
    }

    /// Whether another part follows the boundary that was just read.
    pub(super) async fn has_more(&mut self) -> S3Result<bool> {
        poll_fn(|context| self.poll_more(context)).await.map_err(s3_error)
    }

    /// The next bytes before `end`, or `None` when the delimiter has been reached and consumed.
    pub(super) fn poll_data(
        &mut self,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, StoreError>> {
        loop {
            match self.splitter.next(self.ends.text(end)) {
                FormEvent::Data(bytes) => return Poll::Ready(Ok(Some(bytes))),
                FormEvent::Found => return Poll::Ready(Ok(None)),
                FormEvent::Starved => ready!(self.poll_piece(context))?,
            }
        }
    }

    /// Like [`Self::has_more`]. Anything but CRLF or `--` after a boundary is an error, because the
    /// boundary text may then be part of the file's data, although RFC 2046 forbids that. Ending
    /// the file there would truncate it.
    pub(super) fn poll_more(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<bool, StoreError>> {
        loop {
            match self.splitter.take(2).as_deref() {
                Some(b"\r\n") => return Poll::Ready(Ok(true)),
                Some(b"--") => return Poll::Ready(Ok(false)),
                Some(_) => return Poll::Ready(Err(rejected("MalformedPOSTRequest", MALFORMED))),
                None => ready!(self.poll_piece(context))?,
            }
        }
    }

    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StoreError>> {
        match ready!(Pin::new(&mut self.inner).poll_next(context)) {
            Some(Ok(piece)) => self.splitter.push(piece),
            Some(Err(error)) => return Poll::Ready(Err(cut_off(&error))),
            None => {
                let detail = "the form ended before the boundary after its file";
                return Poll::Ready(Err(rejected("IncompleteBody", detail)));
            }
        }
        Poll::Ready(Ok(()))
    }
}
