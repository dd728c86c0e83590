//! The file of a form, as the body of a PUT.

use std::{
    ops::RangeInclusive,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use holdfast_engine_api::StoreError;

use crate::{
    error::rejected,
    post_form::form_body::{End, FormBody},
};

/// Streams the data of a form's `file` part, whose length is not known in advance.
///
/// The stream ends without an error only if the file is complete (INV-GATE-1): the boundary after
/// it has arrived, and its length is in the allowed range. The rest of the form is not read.
pub struct PostedFile {
    body: FormBody,
    sizes: RangeInclusive<u64>,
    seen: u64,
    progress: FileProgress,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileProgress {
    Data,
    /// After the boundary, waiting for the CRLF or `--` that must follow it.
    Boundary,
    Ended,
}

impl PostedFile {
    pub(super) const fn new(body: FormBody, sizes: RangeInclusive<u64>) -> Self {
        Self { body, sizes, seen: 0, progress: FileProgress::Data }
    }

    /// Counts the bytes, and fails as soon as the file exceeds its maximum size.
    fn take_in(&mut self, bytes: Bytes) -> Result<Bytes, StoreError> {
        self.seen += bytes.len() as u64;
        let most = self.sizes.end();
        if self.seen > *most {
            let message = format!("the uploaded file must not exceed {most} bytes");
            return Err(StoreError::BodyRejected { code: "EntityTooLarge", message });
        }
        Ok(bytes)
    }

    fn end(&mut self) -> Result<(), StoreError> {
        let (seen, least) = (self.seen, self.sizes.start());
        if seen < *least {
            return Err(rejected(
                "EntityTooSmall",
                &format!("the uploaded file has {seen} bytes, but must have at least {least}"),
            ));
        }
        self.progress = FileProgress::Ended;
        Ok(())
    }
}

impl Stream for PostedFile {
    type Item = Result<Bytes, StoreError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if this.progress == FileProgress::Data {
            match ready!(this.body.poll_data(End::Part, context))? {
                Some(bytes) => return Poll::Ready(Some(this.take_in(bytes))),
                None => this.progress = FileProgress::Boundary,
            }
        }
        if this.progress == FileProgress::Boundary {
            ready!(this.body.poll_more(context))?;
            this.end()?;
        }
        Poll::Ready(None)
    }
}
