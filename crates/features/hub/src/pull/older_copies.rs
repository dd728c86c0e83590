//! Lets the S3 readers of a commit's directory share the first copies with the hub's clients.

use holdfast_engine_api::{
    api::{GetObject, ObjectInfo},
    meta::ObjectMeta,
};
use holdfast_hub_format::{HASH_HEADER, Repository, VERIFIED_HEADER, is_commit};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::OlderCopies;

use super::state::HubNode;
use crate::{bucket::metadata, first_copies::FILE_BYTES_MIN};

#[dyn_async]
impl OlderCopies for HubNode {
    fn applies_to(&self, bucket: &str, is_for_cache: bool) -> bool {
        (self.config.is_gateway || is_for_cache) && bucket == self.bucket.name
    }

    async fn find(&self, key: &str, meta: &ObjectMeta) -> Option<(String, ObjectInfo)> {
        let (repository, commit, _) = Repository::split_key(key)?;
        if !is_commit(commit) || meta.size < FILE_BYTES_MIN || meta.encryption.is_some() {
            return None;
        }
        let hash = metadata(&meta.user, HASH_HEADER);
        let copies = self.first_copies(&repository, commit).await?;
        let first = copies.get(hash).filter(|first| first.key != key)?;
        // An object that was rewritten with its old metadata has another ETag.
        let is_verified = metadata(&meta.user, VERIFIED_HEADER) == hash
            || first.listed_etags.contains(&format!("\"{}\"", meta.etag));
        if !is_verified {
            return None;
        }
        let bucket = self.bucket.name.clone();
        let get = GetObject { bucket, key: first.key.clone().into(), ..GetObject::default() };
        let copy = self.bucket.store().head_object(get).await.ok()?.info;
        let is_intact = first.etag == format!("\"{}\"", copy.meta.etag)
            && copy.meta.size == meta.size
            && copy.meta.encryption.is_none();
        is_intact.then(|| (first.key.clone(), copy))
    }
}
