//! The fields of a model's description that clients need.

use serde::{Deserialize, Serialize};
use serde_json::Value;

const VALUE_BYTES_MAX: usize = 100;

/// The fields that describe a model. They come from the upstream hub or from the model card.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelMetadata {
    /// The task, such as `text-classification`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline_tag: Option<String>,
    /// The library that loads the model.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub library_name: Option<String>,
    /// The time of the upstream commit, as in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_modified: Option<String>,
}

impl ModelMetadata {
    /// Takes the valid fields of a hub's description of a model.
    #[must_use]
    pub fn from_info(info: &Value) -> Self {
        let field = |name: &str| {
            let text = info[name].as_str().or(info["cardData"][name].as_str());
            text.filter(|text| is_value(text)).map(str::to_owned)
        };
        Self {
            pipeline_tag: field("pipeline_tag"),
            library_name: field("library_name"),
            last_modified: field("lastModified").filter(|it| humantime::parse_rfc3339(it).is_ok()),
        }
    }

    /// Fills the missing fields from `other`.
    pub fn fill_from(&mut self, other: Self) {
        self.pipeline_tag = self.pipeline_tag.take().or(other.pipeline_tag);
        self.library_name = self.library_name.take().or(other.library_name);
        self.last_modified = self.last_modified.take().or(other.last_modified);
    }

    pub(crate) fn is_valid(&self) -> bool {
        let fields = [&self.pipeline_tag, &self.library_name, &self.last_modified];
        fields.into_iter().flatten().all(|text| is_value(text))
    }
}

fn is_value(text: &str) -> bool {
    (1..=VALUE_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic())
}
