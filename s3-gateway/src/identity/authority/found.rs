//! [`FoundObject`], the attributes of an object that affect authorization.

use holdfast_engine_api::meta::ObjectMeta;
use holdfast_iam::Principal;

use super::authorship::unique_user_name;
use crate::identity::{facts::Sender, rules::Acl};

/// The ACL, tags and owner of the version that a request refers to.
#[derive(Default)]
pub(super) struct FoundObject {
    pub(super) acl: Acl,
    pub(super) tags: Vec<(String, String)>,
    /// The name and creation time of the object's writer, if that was a *guest*: a user who can
    /// write only through the bucket's policy or ACL (see [`super::authorship`]).
    writer: Option<String>,
}

impl FoundObject {
    pub(super) fn of(meta: &ObjectMeta) -> Self {
        Self {
            acl: meta.acl,
            tags: meta.tags.clone().into_iter().collect(),
            writer: meta.owner.clone(),
        }
    }

    /// Whether the sender owns the object, having written it as a guest.
    pub(super) fn is_of(&self, sender: &Sender<'_>) -> bool {
        match (sender.principal, &self.writer) {
            (Principal::User(name), Some(writer)) => {
                *writer == unique_user_name(name, sender.made_micros)
            }
            _ => false,
        }
    }
}
