//! ListObjects, ListObjectsV2, ListObjectVersions.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::{
    StoreError,
    api::{self, ListedObject, ObjectPage},
    meta::ObjectMeta,
};
use holdfast_types::{VersionId, limits::PAGE_KEYS_MAX};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    activity::judgement::DecisionRecorder,
    convert::{KeyText, version},
    error::{invalid, s3_error},
    headers::minio_extensions,
    identity::{RequestAuthorizer, asks},
    ops::{Gateway, list_token, replica, viewed_list::ViewLister},
    xml::list_xml::ListXml,
};

/// File systems such as Hadoop's S3A list up to this many keys to learn whether a directory exists.
/// They treat an empty page as "no" even if it is truncated, so a page with such a small limit must
/// not *end early*. A page ends early if the engine returns it before it is full, after skipping
/// many deleted keys.
const PROBE_KEYS_MAX: usize = 2;

/// The parameters that the three operations have in common.
struct ListParameters {
    bucket: String,
    prefix: Option<String>,
    delimiter: Option<String>,
    limit: usize,
    encoding: Option<EncodingType>,
    keys: KeyText,
    /// Whether headers, metadata and tags are listed, too: an extension of MinIO.
    with_attributes: bool,
}

/// Reads the common parameters from the input of any of the three operations.
macro_rules! asked {
    ($request:ident, $input:ident) => {
        ListParameters::new(
            &$request.uri,
            $input.bucket,
            $input.prefix,
            $input.delimiter,
            $input.max_keys,
            $input.encoding_type,
        )?
    };
}

/// Builds the output of one of the three operations from the common fields, the operation's own
/// fields, and the XML of the listed objects.
macro_rules! answer {
    ($output:ident { $($field:ident: $value:expr,)* }, $asked:ident, $page:ident, $rows:expr) => {{
        let mut answer = S3Response::new($output {
            common_prefixes: $asked.prefixes(&$page.prefixes),
            delimiter: $asked.shown(&$asked.delimiter),
            max_keys: i32::try_from($asked.limit).ok(),
            request_charged: None,
            $($field: $value,)*
            name: Some($asked.bucket),
            encoding_type: $asked.encoding,
        });
        answer.extensions.insert($rows);
        answer
    }};
}

impl ListParameters {
    fn new(
        uri: &http::Uri,
        bucket: String,
        prefix: Option<String>,
        delimiter: Option<String>,
        limit: Option<i32>,
        encoding: Option<EncodingType>,
    ) -> S3Result<Self> {
        let limit = limit.map_or(Ok(PAGE_KEYS_MAX), usize::try_from);
        let limit = limit.map_err(|_| {
            invalid(
                "InvalidArgument",
                "Argument maxKeys must be an integer between 0 and 2147483647",
            )
        })?;
        Ok(Self {
            bucket,
            prefix,
            delimiter: delimiter.filter(|delimiter| !delimiter.is_empty()),
            limit: limit.min(PAGE_KEYS_MAX),
            keys: KeyText::new(encoding.as_ref().map(EncodingType::as_str))?,
            encoding,
            with_attributes: minio_extensions::wants_attributes(uri),
        })
    }

    fn request(&self, after: Bytes) -> api::ListObjects {
        let bytes = |text: &Option<String>| Bytes::from(text.clone().unwrap_or_default());
        api::ListObjects {
            bucket: self.bucket.clone(),
            prefix: bytes(&self.prefix),
            delimiter: bytes(&self.delimiter),
            after,
            limit: self.limit,
            with_attributes: self.with_attributes,
            ..api::ListObjects::default()
        }
    }

    async fn page(&self, gateway: &Gateway, list: api::ListObjects) -> S3Result<ObjectPage> {
        let page = match gateway.authority.view_of(&self.bucket) {
            Some(view) => Box::pin(ViewLister { gateway, view }.objects(list)).await,
            None => gateway.store.list_objects(list).await,
        };
        let mut page = page.map_err(s3_error)?;
        if self.with_attributes {
            let objects =
                page.objects.iter_mut().map(|object| hide(gateway, &self.bucket, object, None));
            try_join_all(objects).await?;
        }
        Ok(page)
    }

    fn shown(&self, text: &Option<String>) -> Option<String> {
        text.as_deref().map(|text| self.keys.text(text))
    }

    /// The requested prefix, or an empty string if there is none.
    fn shown_prefix(&self) -> Option<String> {
        self.shown(&Some(self.prefix.clone().unwrap_or_default()))
    }

    /// The `Prefix` element in a response of ListObjects version 1. With `encoding-type=url`,
    /// botocore does not decode this element. The Java SDK 1.x, which Hadoop uses, decodes it and
    /// requests the next page with the result. To suit both, only the characters that decoding
    /// would change are encoded.
    fn prefix_of_version_1(&self) -> String {
        let prefix = self.prefix.clone().unwrap_or_default();
        let decodes = self.encoding.is_some();
        if decodes { prefix.replace('%', "%25").replace('+', "%2B") } else { prefix }
    }

    /// The marker for the next page.
    fn next(&self, page: &ObjectPage) -> Option<String> {
        page.next.as_ref().map(|next| self.keys.bytes(next))
    }

    fn prefixes(&self, prefixes: &[Bytes]) -> Option<Vec<CommonPrefix>> {
        let shown =
            prefixes.iter().map(|prefix| CommonPrefix { prefix: Some(self.keys.bytes(prefix)) });
        (!prefixes.is_empty()).then(|| shown.collect())
    }
}

/// Removes the metadata and tags of a listed object unless the caller may read them. `version` is
/// the ID that a GET would have to name.
async fn hide(
    gateway: &Gateway,
    bucket: &str,
    object: &mut ListedObject,
    version: Option<VersionId>,
) -> S3Result<()> {
    let mut meta = ObjectMeta::from(object.attributes.take().unwrap_or_default());
    let key = String::from_utf8_lossy(&object.key);
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    let action = |name| asks::RequiredAction::on_version(name, bucket, &key, &version);
    if !is_allowed(gateway, action("s3:GetObject"), &meta).await? {
        return Ok(());
    }
    if !meta.tags.is_empty() && !is_allowed(gateway, action("s3:GetObjectTagging"), &meta).await? {
        meta.tags.clear();
    }
    object.attributes = Some(meta.into());
    Ok(())
}

/// Evaluates an action on an object without recording a denial for the request.
async fn is_allowed(
    gateway: &Gateway,
    action: asks::RequiredAction,
    meta: &ObjectMeta,
) -> S3Result<bool> {
    let RequestAuthorizer { authorizer, caller, facts, .. } = &*gateway.authority;
    let authority = RequestAuthorizer::new(
        authorizer.clone(),
        caller.clone(),
        vec![action],
        facts.clone(),
        DecisionRecorder::default(),
    );
    match authority.check_read(meta).await {
        Ok(()) => Ok(true),
        Err(StoreError::AccessDenied { .. }) => Ok(false),
        Err(error) => Err(s3_error(error)),
    }
}

pub(crate) async fn version_1(
    gateway: &Gateway,
    request: S3Request<ListObjectsInput>,
) -> S3Result<S3Response<ListObjectsOutput>> {
    let input = request.input;
    let asked = asked!(request, input);
    let marker = input.marker.unwrap_or_default();
    // These pages never end early, because clients such as s3cmd stop at an empty one.
    let page = asked.page(gateway, asked.request(Bytes::from(marker.clone()))).await?;
    let owner = gateway.owner_of(&asked.bucket).await?;
    let output = answer!(
        ListObjectsOutput {
            contents: None,
            is_truncated: Some(page.next.is_some()),
            marker: Some(asked.keys.text(&marker)),
            // S3 returns `NextMarker` only if there is a delimiter, and clients use the last key
            // otherwise. Returning it in both cases works with all clients.
            next_marker: asked.next(&page),
            prefix: Some(asked.prefix_of_version_1()),
        },
        asked,
        page,
        ListXml::of_objects(&page.objects, asked.keys, Some(&owner))
    );
    Ok(output)
}

pub(crate) async fn version_2(
    gateway: &Gateway,
    request: S3Request<ListObjectsV2Input>,
) -> S3Result<S3Response<ListObjectsV2Output>> {
    let input = request.input;
    let asked = asked!(request, input);
    let users = &gateway.authority.authorizer.users;
    let mut list = asked.request(Bytes::new());
    match input.continuation_token.as_deref().filter(|token| !token.is_empty()) {
        Some(token) => list_token::apply(users, token, &mut list).await?,
        None => list.after = input.start_after.clone().unwrap_or_default().into(),
    }
    list.may_end_early = asked.limit > PROBE_KEYS_MAX;
    let page = asked.page(gateway, list).await?;
    let next_token = list_token::encode(users, &asked.bucket, &page).await?;
    let owner = match input.fetch_owner {
        Some(true) => Some(gateway.owner_of(&asked.bucket).await?),
        _ => None,
    };
    let count = page.objects.len() + page.prefixes.len();
    let output = answer!(
        ListObjectsV2Output {
            contents: None,
            continuation_token: input.continuation_token,
            is_truncated: Some(next_token.is_some()),
            key_count: i32::try_from(count).ok(),
            next_continuation_token: next_token,
            prefix: asked.shown_prefix(),
            start_after: asked.shown(&input.start_after),
        },
        asked,
        page,
        ListXml::of_objects(&page.objects, asked.keys, owner.as_ref())
    );
    Ok(output)
}

pub(crate) async fn versions(
    gateway: &Gateway,
    request: S3Request<ListObjectVersionsInput>,
) -> S3Result<S3Response<ListObjectVersionsOutput>> {
    let input = request.input;
    let asked = asked!(request, input);
    let key_marker = input.key_marker.unwrap_or_default();
    let version_marker = input.version_id_marker.filter(|marker| !marker.is_empty());
    if version_marker.is_some() && key_marker.is_empty() {
        let message = "A version-id marker cannot be specified without a key marker.";
        return Err(invalid("InvalidArgument", message));
    }
    let after_version = version(version_marker.as_deref())?;
    let mut list =
        api::ListVersions { list: asked.request(Bytes::from(key_marker.clone())), after_version };
    let with_digests = replica::lists_digests(gateway, &asked.bucket).await?;
    list.list.with_attributes |= with_digests;
    let page = match gateway.authority.view_of(&asked.bucket) {
        Some(view) => Box::pin(ViewLister { gateway, view }.versions(list)).await,
        None => gateway.store.list_versions(list).await,
    };
    let mut page = page.map_err(s3_error)?;
    if with_digests && gateway.authority.caller.is_site() {
        // Hide SSE-C objects from the other site of a primary and standby pair. They are not
        // replicated, so a former primary has the only copy, and a repair from the other site would
        // remove that copy.
        page.versions.retain(|row| !row.object.has_customer_key());
    }
    if asked.with_attributes {
        let rows = page.versions.iter_mut().filter(|row| !row.is_delete_marker).map(|row| {
            let named = (!row.is_latest).then_some(row.object.version);
            hide(gateway, &asked.bucket, &mut row.object, named)
        });
        try_join_all(rows).await?;
    }
    let owner = gateway.owner_of(&asked.bucket).await?;
    let next_version = page.next.as_ref().and_then(|(_, version)| *version);
    let output = answer!(
        ListObjectVersionsOutput {
            delete_markers: None,
            is_truncated: Some(page.next.is_some()),
            key_marker: Some(asked.keys.text(&key_marker)),
            next_key_marker: page.next.as_ref().map(|(key, _)| asked.keys.bytes(key)),
            next_version_id_marker: next_version.map(|version| version.to_string()),
            prefix: asked.shown_prefix(),
            version_id_marker: Some(version_marker.unwrap_or_default()),
            versions: None,
        },
        asked,
        page,
        ListXml::of_versions(&page.versions, asked.keys, &owner, with_digests)
    );
    Ok(output)
}
