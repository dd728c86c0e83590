//! Multipart uploads, and those whose client lost its node: their parts were acknowledged, so they must be there to be
//! completed later, whatever happened meanwhile.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use rand::Rng as _;

use super::{
    book::key_name,
    checker::{Event, key::KeyOp},
    client::Worker,
    left::Begun,
    outcome::{Outcome, as_error},
};
use crate::bench::client::Payload;

/// Bytes of a part that is not the last: S3's least.
const PART_BYTES: u64 = 5 << 20;

/// Between two tries to complete what was left.
const PAUSE: Duration = Duration::from_millis(50);

impl Worker {
    /// Whether the next operation is a small upload.
    pub(super) fn wants_small_upload(&mut self) -> bool {
        let percent = self.shared.uploads.percent;
        percent > 0 && self.random.random_range(0..100) < percent
    }

    /// A multipart upload of two parts, now and then aborted instead of completed.
    pub(super) async fn multipart(&mut self, group: usize, key: usize) {
        let size = PART_BYTES + self.random.random_range(1..100_000);
        self.upload(group, key, size, PART_BYTES as usize).await;
    }

    /// The same of one part.
    pub(super) async fn small_upload(&mut self, group: usize, key: usize) {
        let size = self.size();
        self.upload(group, key, size, usize::MAX).await;
    }

    async fn upload(&mut self, group: usize, key: usize, size: u64, part_bytes: usize) {
        let (value, size) = self.shared.book.new_value(group, key, size);
        let name = key_name(group, key);
        let mut bytes = self.shared.bytes(&name, value, size);
        let headers = self.encryption();
        let begun =
            self.ask(None, Method::POST, &name, &[("uploads", "")], &headers, Payload::EMPTY).await;
        let Outcome::Answered { answer, .. } = &begun else { return };
        let Some(id) = answer.texts("UploadId").into_iter().next() else {
            return self.unexpected(group, key, answer);
        };
        let (body, is_open) = (Bytes::new(), false);
        let mut upload = Begun { group, key, value, id, body, is_open, story: Vec::new() };
        upload.note(self.node, "begin", &begun);
        let mut parts = String::new();
        for number in 1.. {
            let part = bytes.split_to(part_bytes.min(bytes.len()));
            let Some(etag) = self.part(&mut upload, number, part).await else { return };
            parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
            if bytes.is_empty() {
                break;
            }
        }
        if self.random.random_range(0..5) == 0 {
            let query = [("uploadId", &*upload.id)];
            self.ask(None, Method::DELETE, &name, &query, &[], Payload::EMPTY).await;
            return;
        }
        upload.body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>").into();
        self.complete(upload).await;
    }

    /// Sends a part; its ETag once it is acknowledged.
    async fn part(&mut self, upload: &mut Begun, number: usize, part: Bytes) -> Option<String> {
        let name = key_name(upload.group, upload.key);
        let query = [("partNumber", &*number.to_string()), ("uploadId", &*upload.id)];
        let payload = Payload::Whole(Some(part));
        let outcome = self.ask(None, Method::PUT, &name, &query, &[], payload).await;
        upload.note(self.node, &format!("part {number}"), &outcome);
        let Outcome::Answered { answer, .. } = outcome else { return None };
        if !answer.status.is_success() {
            self.wrong(upload);
        }
        answer.etag.filter(|_| answer.status.is_success())
    }

    /// Completes an upload. What has no definite answer is left for [`Self::finish`]: it can only be completed, now
    /// or later.
    async fn complete(&mut self, mut upload: Begun) {
        let name = key_name(upload.group, upload.key);
        let query = [("uploadId", &*upload.id)];
        let payload = Payload::Whole(Some(upload.body.clone()));
        let outcome = self.ask(None, Method::POST, &name, &query, &[], payload).await;
        let outcome = as_error(outcome);
        upload.note(self.node, "complete", &outcome);
        let op = KeyOp::Put(upload.value);
        let (called, returned) = match &outcome {
            Outcome::NotSent => return self.shared.uploads.leave(upload),
            Outcome::Unknown { called, .. } => (*called, None),
            Outcome::Answered { answer, .. } if answer.code == "ConditionalRequestConflict" => {
                return self.shared.uploads.leave(upload);
            }
            Outcome::Answered { answer, .. } if !answer.status.is_success() => {
                return self.wrong(&upload);
            }
            // After one of unknown outcome it may be the answer of that one.
            Outcome::Answered { called, .. } if upload.is_open => (*called, None),
            Outcome::Answered { called, returned, .. } => (*called, Some(*returned)),
        };
        self.shared.book.record(upload.group, upload.key, Event { called, returned, op });
        if matches!(outcome, Outcome::Unknown { .. }) {
            self.shared.uploads.leave(Begun { is_open: true, ..upload });
        }
    }

    /// An upload that nobody aborted was answered as if it could not be completed, ever.
    fn wrong(&self, upload: &Begun) {
        self.shared.book.violation(upload.tell());
    }

    /// Completes what others left behind, until `end`, or until nothing is left when `is_last`.
    pub async fn finish(mut self, end: Instant, is_last: bool) {
        while Instant::now() < end {
            match self.shared.uploads.take() {
                Some(upload) => self.complete(upload).await,
                None if is_last => return,
                None => {}
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
