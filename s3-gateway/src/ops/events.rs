//! The events that one request causes.

use std::sync::Arc;

use holdfast_engine_api::{
    api::{Deleted, ObjectInfo},
    events::{EventNote, ObjectChange},
    remote_body::VersionName,
    settings::BucketSettings,
};
use holdfast_notify::event::{EventOrigin, ObjectEvent};
use holdfast_services::events::{Notifier, version_event};
use http::{Method, header};

use crate::{context::RequestInfo, identity::RequestAuthorizer};

const REMOVED: &str = "s3:ObjectRemoved:Delete";
const MARKER_CREATED: &str = "s3:ObjectRemoved:DeleteMarkerCreated";
const RESTORE_REQUESTED: &str = "s3:ObjectRestore:Post";

#[derive(Clone)]
pub(crate) struct RequestEvents {
    pub(crate) notifier: Arc<Notifier>,
    /// The S3 request. It is `None` when an admin request calls an S3 operation; those operations
    /// touch no object.
    pub(super) request: Option<Arc<RequestInfo>>,
}

impl RequestEvents {
    /// The note that one of the request's writes stores in its entry; `None` if the write causes no
    /// event.
    pub(super) fn note(
        &self,
        authority: &RequestAuthorizer,
        settings: &BucketSettings,
        key: &[u8],
        change: ObjectChange,
    ) -> Option<EventNote> {
        let name = match change {
            ObjectChange::Removed => REMOVED,
            ObjectChange::MarkerCreated => MARKER_CREATED,
            _ => self.name(authority)?,
        };
        self.notifier.note(settings, name, key, || self.origin(authority))
    }

    /// Passes a finished read or write of the request's object to listeners (`mc watch`). A read
    /// or a request for a restore also goes to the bucket's notification targets. A write reaches
    /// those through the feed instead. `response_bytes` is the length of the range that a GET or
    /// HEAD selects.
    pub(super) async fn announce(
        &self,
        authority: &RequestAuthorizer,
        info: &ObjectInfo,
        response_bytes: Option<u64>,
    ) {
        if self.notifier.has_listeners() || self.notifier.targets.has_any() {
            Box::pin(self.announce_object(authority, info, response_bytes)).await;
        }
    }

    async fn announce_object(
        &self,
        authority: &RequestAuthorizer,
        info: &ObjectInfo,
        response_bytes: Option<u64>,
    ) -> Option<()> {
        let name = self.name(authority)?;
        let is_read = name.starts_with("s3:ObjectAccessed") || name == RESTORE_REQUESTED;
        let has_listeners = self.notifier.has_listeners();
        let asked = authority.asked.first().filter(|_| is_read || has_listeners)?;
        let settings = authority.authorizer.store.known_settings(&asked.bucket).await.ok()?;
        let readers =
            is_read.then(|| self.notifier.recipients(&settings, name, asked.key.as_bytes()));
        let readers = readers.unwrap_or_default();
        if settings.is_paused() || (readers.is_empty() && !has_listeners) {
            return None;
        }
        let range = authority.facts.headers.get(header::RANGE);
        let key = asked.key.clone().into();
        let version = VersionName { bucket: asked.bucket.clone(), key, version: info.version };
        let event = ObjectEvent {
            range: range.and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned(),
            response_bytes,
            origin: self.origin(authority),
            ..version_event(name, &settings, &version, &info.meta)
        };
        self.notifier.announce(event, readers);
        Some(())
    }

    /// Passes a finished deletion to listeners.
    pub(super) fn announce_deletion(
        &self,
        authority: &RequestAuthorizer,
        bucket: &str,
        (key, is_by_id): (&[u8], bool),
        deleted: &Deleted,
    ) {
        let name = if deleted.delete_marker && !is_by_id { MARKER_CREATED } else { REMOVED };
        self.notifier.announce_deletion(name, bucket, key, deleted, || self.origin(authority));
    }

    /// Passes the creation or deletion of a bucket to listeners.
    pub(super) fn announce_bucket(&self, authority: &RequestAuthorizer, name: &str, bucket: &str) {
        let event = ObjectEvent {
            name: name.to_owned(),
            bucket: bucket.to_owned(),
            origin: self.origin(authority),
            ..ObjectEvent::default()
        };
        self.notifier.announce(event, Vec::new());
    }

    /// The name of the event of an operation on one object, other than a deletion.
    fn name(&self, authority: &RequestAuthorizer) -> Option<&'static str> {
        let is_form = || self.request.as_ref().is_some_and(|it| it.method == Method::POST);
        Some(match authority.facts.routed_operation() {
            "PutObject" if is_form() => "s3:ObjectCreated:Post",
            "PutObject" => "s3:ObjectCreated:Put",
            "CopyObject" => "s3:ObjectCreated:Copy",
            "CompleteMultipartUpload" => "s3:ObjectCreated:CompleteMultipartUpload",
            "PutObjectRetention" => "s3:ObjectCreated:PutRetention",
            "PutObjectLegalHold" => "s3:ObjectCreated:PutLegalHold",
            "PutObjectTagging" => "s3:ObjectTagging:Put",
            "DeleteObjectTagging" => "s3:ObjectTagging:Delete",
            "PutObjectAcl" => "s3:ObjectAcl:Put",
            "RestoreObject" => RESTORE_REQUESTED,
            "GetObject" => "s3:ObjectAccessed:Get",
            "HeadObject" => "s3:ObjectAccessed:Head",
            "GetObjectAttributes" => "s3:ObjectAccessed:Attributes",
            "GetObjectRetention" => "s3:ObjectAccessed:GetRetention",
            "GetObjectLegalHold" => "s3:ObjectAccessed:GetLegalHold",
            _ => return None,
        })
    }

    fn origin(&self, authority: &RequestAuthorizer) -> EventOrigin {
        let Some(request) = &self.request else { return EventOrigin::default() };
        let agent = authority.facts.headers.get(header::USER_AGENT);
        EventOrigin {
            principal: request.activity.access_key().to_owned(),
            address: request.activity.client().map(|it| it.to_string()).unwrap_or_default(),
            request_id: request.request_id.clone(),
            user_agent: agent.and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned(),
        }
    }
}
