//! [`LastAllowed`], which saves a request from evaluating the same decision twice.

use std::sync::Arc;

use holdfast_engine_api::settings::BucketSettings;
use holdfast_iam::directory::Directory;
use holdfast_types::OperationId;
use parking_lot::Mutex;

use crate::identity::verdict::AccessVerdict;

/// Caches a decision that allowed the request's main action, with the user directory and bucket
/// settings that it used. A decision that depends on the object is not cached. Most requests are
/// checked twice, before and after they read the body or the object, and the second check uses this
/// result.
#[derive(Default)]
pub(super) struct LastAllowed(Mutex<Option<(Arc<Directory>, OperationId, AccessVerdict)>>);

impl LastAllowed {
    pub(super) fn by(
        &self,
        directory: &Arc<Directory>,
        settings: &BucketSettings,
    ) -> Option<AccessVerdict> {
        let last = self.0.lock();
        let (users, id, verdict) = last.as_ref()?;
        let is_same = Arc::ptr_eq(users, directory) && *id == settings.id;
        is_same.then(|| verdict.clone())
    }

    pub(super) fn note(
        &self,
        directory: Arc<Directory>,
        settings: &BucketSettings,
        verdict: &AccessVerdict,
    ) {
        *self.0.lock() = Some((directory, settings.id, verdict.clone()));
    }
}
