//! The JSON bodies of the requests about a whole repository.

use std::collections::BTreeMap;

use holdfast_hub_format::{RepoKind, Repository};
use serde::Deserialize;
use serde_json::Value;

use super::limits::MESSAGE_BYTES_MAX;
use crate::response::{HubError, HubResult};

/// The body that creates or deletes a repository.
#[derive(Deserialize)]
pub(crate) struct NameForm {
    name: String,
    organization: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    private: Option<bool>,
    visibility: Option<String>,
    files: Option<Vec<Value>>,
}

#[derive(Deserialize)]
pub(crate) struct MoveForm {
    #[serde(rename = "fromRepo")]
    from: String,
    #[serde(rename = "toRepo")]
    to: String,
    #[serde(rename = "type")]
    kind: Option<String>,
}

#[derive(Deserialize)]
pub(crate) struct SettingsForm {
    private: Option<bool>,
    visibility: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
pub(crate) struct SquashForm {
    message: Option<String>,
}

impl NameForm {
    /// Without an organization, the name of the `caller` is used.
    pub(crate) fn repository(&self, caller: Option<&str>) -> HubResult<Repository> {
        if self.files.as_ref().is_some_and(|files| !files.is_empty()) {
            return Err(HubError::bad_request(
                "this hub does not take `files` with a new repository; create it without them, and \
                 then call uploadFiles",
            ));
        }
        let owner = self.organization.as_deref().or(caller).unwrap_or_default();
        parse_name(self.kind.as_deref(), &format!("{owner}/{}", self.name))
    }

    /// `None` if the request does not say.
    pub(crate) fn is_private(&self) -> HubResult<Option<bool>> {
        parse_privacy(self.private, self.visibility.as_deref())
    }
}

impl MoveForm {
    /// The old name and the new one.
    pub(crate) fn repositories(&self) -> HubResult<(Repository, Repository)> {
        let kind = self.kind.as_deref();
        Ok((parse_name(kind, &self.from)?, parse_name(kind, &self.to)?))
    }
}

impl SettingsForm {
    /// `None` if the request does not say. Fails if it turns on any other setting.
    pub(crate) fn is_private(&self) -> HubResult<Option<bool>> {
        let is_on = |value: &Value| !matches!(value, Value::Null | Value::Bool(false));
        if let Some((name, _)) = self.others.iter().find(|(_, value)| is_on(value)) {
            return Err(HubError::bad_request(format!(
                "this hub has no setting `{name}`; make the repository private, or use a policy"
            )));
        }
        parse_privacy(self.private, self.visibility.as_deref())
    }
}

impl SquashForm {
    pub(crate) fn message(self) -> HubResult<Option<String>> {
        if self.message.as_ref().is_some_and(|text| text.len() > MESSAGE_BYTES_MAX) {
            return Err(HubError::bad_request(format!(
                "the message is longer than {MESSAGE_BYTES_MAX} bytes; shorten it"
            )));
        }
        Ok(self.message)
    }
}

fn parse_name(kind: Option<&str>, id: &str) -> HubResult<Repository> {
    let kind = RepoKind::from_plural(&format!("{}s", kind.unwrap_or("model")));
    let kind =
        kind.ok_or_else(|| HubError::bad_request("this hub has models, datasets and kernels"))?;
    Repository::new(kind, id).ok_or_else(|| {
        HubError::bad_request(format!(
            "{id:?} is not ORG/NAME, each of up to 96 letters, digits, '-', '_' and '.'"
        ))
    })
}

/// Clients from version 1 send `visibility`, and earlier ones `private`.
fn parse_privacy(private: Option<bool>, visibility: Option<&str>) -> HubResult<Option<bool>> {
    match (private, visibility) {
        (private, None) => Ok(private),
        (None | Some(true), Some("private")) => Ok(Some(true)),
        (None | Some(false), Some("public")) => Ok(Some(false)),
        _ => Err(HubError::bad_request("the visibility must be either public or private")),
    }
}
