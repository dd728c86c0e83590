//! The fields of a form, which come before its file.

use s3s::{S3Error, S3Result};

use crate::{
    error::{invalid, with_elements},
    post_form::{
        FIELDS_BYTES_MAX,
        form_body::{End, FormBody},
        malformed,
        part_head::PartHead,
        too_large,
    },
};

/// In any field, this is replaced by the name of the uploaded file.
const FILE_NAME: &str = "${filename}";

/// Unique lower-case names, with their values. A linear search is enough, because
/// [`FIELDS_BYTES_MAX`] leaves room for only a few hundred fields.
#[derive(Debug, Default)]
pub(super) struct Fields(Vec<(String, String)>);

impl Fields {
    /// Reads everything before the file's first byte.
    pub(super) async fn read(body: &mut FormBody) -> S3Result<Self> {
        // Anything before the first boundary is ignored (RFC 2046, 5.1.1).
        body.read(End::Part).await?;
        let mut fields = Self::default();
        while body.has_more().await? {
            let PartHead { field, file_name } = PartHead::read(&body.read(End::Head).await?)?;
            if field == "file" {
                fields.name_file(&file_name)?;
                return Ok(fields);
            }
            let value = String::from_utf8(body.read(End::Part).await?);
            fields
                .add(field, value.map_err(|_| malformed("the value of a field is not UTF-8"))?)?;
        }
        let message = "POST requires exactly one file upload per request.";
        Err(invalid("IncorrectNumberOfFilesInPostRequest", message))
    }

    /// The value of a field by its name in lower case.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The value of a required field. `name` is capitalized as in S3's error messages.
    pub(super) fn required(&self, name: &'static str) -> S3Result<&str> {
        self.get(&name.to_ascii_lowercase()).ok_or_else(|| {
            let message = format!(
                "Bucket POST must contain a field named '{name}'.  If it is specified, please check the order of the fields."
            );
            argument(message, name)
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Refuses a duplicate name, because the policy could be checked against one value while the
    /// upload uses the other.
    fn add(&mut self, name: String, value: String) -> S3Result<()> {
        if self.get(&name).is_some() {
            return Err(invalid(
                "InvalidArgument",
                format!("the form has two fields named {name}"),
            ));
        }
        self.0.push((name, value));
        Ok(())
    }

    fn name_file(&mut self, name: &str) -> S3Result<()> {
        let count = |(_, value): &(String, String)| value.matches(FILE_NAME).count();
        if self.0.iter().map(count).sum::<usize>() * name.len() > FIELDS_BYTES_MAX {
            return Err(too_large());
        }
        for (_, value) in self.0.iter_mut().filter(|(_, value)| value.contains(FILE_NAME)) {
            *value = value.replace(FILE_NAME, name);
        }
        Ok(())
    }
}

/// The error for an invalid field.
pub(super) fn argument(message: impl Into<String>, name: &str) -> S3Error {
    with_elements(invalid("InvalidArgument", message), &[("ArgumentName", name)])
}

#[cfg(test)]
impl<const N: usize> From<[(&str, &str); N]> for Fields {
    fn from(fields: [(&str, &str); N]) -> Self {
        Self(fields.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
    }
}
