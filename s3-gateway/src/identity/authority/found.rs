//! [`FoundObject`]: what an object has to say about who may do what.

use holdfast_engine_api::meta::ObjectMeta;
use holdfast_iam::Principal;

use super::authorship::lasting_name;
use crate::identity::{facts::Sender, rules::Acl};

/// What is known of an object that is asked for.
#[derive(Default)]
pub(super) struct FoundObject {
    pub(super) acl: Acl,
    pub(super) tags: Vec<(String, String)>,
    /// Whom the bucket alone let write it, by his lasting name.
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

    /// Whether the object is his who asks for it, though the bucket is another's.
    pub(super) fn is_of(&self, sender: &Sender<'_>) -> bool {
        match (sender.principal, &self.writer) {
            (Principal::User(name), Some(writer)) => {
                *writer == lasting_name(name, sender.made_micros)
            }
            _ => false,
        }
    }
}
