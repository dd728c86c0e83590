//! The tags in the body of CreateBucket, which s3s does not read. Terraform sends them there.

use s3s::{
    S3Result,
    dto::{BucketInfo, LocationInfo, Tag},
    xml::{DeError, DeResult, Deserialize, Deserializer},
};

use super::document;

/// The tags for a new bucket. They reach the operation as an extension of the request.
#[derive(Clone, Debug, Default)]
pub(crate) struct NewBucketTags(pub(crate) Vec<Tag>);

impl NewBucketTags {
    /// Reads a `CreateBucketConfiguration`; `None` when it has no tags.
    ///
    /// # Errors
    /// `MalformedXML`, or `NotImplemented` for an unknown element that must not be ignored.
    pub(crate) fn read(xml: &[u8]) -> S3Result<Option<Self>> {
        if memchr::memmem::find(xml, b"Tag").is_none() {
            return Ok(None);
        }
        let tags: Self = document::read(xml)?;
        Ok(Some(tags).filter(|tags| !tags.0.is_empty()))
    }
}

impl<'xml> Deserialize<'xml> for NewBucketTags {
    fn deserialize(input: &mut Deserializer<'xml>) -> DeResult<Self> {
        let mut tags = Vec::new();
        input.named_element("CreateBucketConfiguration", |input| {
            input.for_each_element(|input, name| match name {
                b"Tags" => input.list_content::<Tag>("Tag").map(|more| tags.extend(more)),
                b"Bucket" => input.content::<BucketInfo>().map(drop),
                b"Location" => input.content::<LocationInfo>().map(drop),
                b"LocationConstraint" => input.content::<String>().map(drop),
                _ => Err(DeError::UnexpectedTagName),
            })
        })?;
        Ok(Self(tags))
    }
}
