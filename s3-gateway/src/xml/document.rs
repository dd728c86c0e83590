//! Reads and writes XML documents outside s3s's request handling, such as stored settings and the
//! files of `mc`'s archives.

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use s3s::{
    S3Error, S3Result,
    xml::{Deserialize, Deserializer, Serialize, Serializer},
};

use super::schema;
use crate::error::{invalid, s3_error};

/// The body of a request or response that s3s cannot represent. It travels as an extension, and s3s
/// sees an empty body or a placeholder.
#[derive(Clone)]
pub(crate) struct RawXml(pub(crate) Bytes);

/// Serializes the input or output of an operation.
///
/// # Errors
/// When serialization fails, which is a bug.
pub(crate) fn write(value: &impl Serialize) -> S3Result<String> {
    let mut text = Vec::new();
    let mut serializer = Serializer::new(&mut text);
    let done = serializer.decl().and_then(|()| value.serialize(&mut serializer));
    done.map_err(|error| defect(&error))?;
    String::from_utf8(text).map_err(|error| defect(&error))
}

/// Parses a document with the same checks as a request body.
///
/// # Errors
/// The error that a request would get.
pub(crate) fn read<T: for<'xml> Deserialize<'xml>>(text: &[u8]) -> S3Result<T> {
    let shortened = schema::check(text).map_err(s3_error)?;
    let mut deserializer = Deserializer::new(shortened.as_deref().unwrap_or(text));
    let read = T::deserialize(&mut deserializer).and_then(|read| {
        deserializer.expect_eof()?;
        Ok(read)
    });
    read.map_err(|error| invalid("MalformedXML", error.to_string()))
}

fn defect(error: &dyn std::fmt::Display) -> S3Error {
    s3_error(StoreError::Internal { message: format!("cannot write XML: {error}") })
}
