//! Builds the JSON documents of reports, and redacts secrets in them.

use bytes::Bytes;
use futures::{StreamExt as _, future::ready, stream};
use serde::Serialize;
use serde_json::Value;

use super::ReportStream;

/// The text that replaces a secret.
const HIDDEN: &str = "[secret]";

/// Serializes a value as a JSON document.
///
/// # Errors
/// When it cannot be written as JSON.
pub fn document(value: &impl Serialize) -> Result<Bytes, String> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|error| error.to_string())
}

/// A report of one document, or the reason why there is none.
pub fn one<T: Serialize + 'static>(
    value: impl Future<Output = Result<T, String>> + Send + 'static,
) -> ReportStream {
    stream::once(async move { document(&value.await?) }).boxed()
}

/// The secrets of a node. [`Self::redact_report`] hides them in string values and errors.
#[derive(Clone, Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Sorts the secrets by descending length. One secret may contain another, so the longer one
    /// must be redacted first.
    #[must_use]
    pub fn new(mut secrets: Vec<String>) -> Self {
        secrets.retain(|secret| !secret.is_empty());
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Self(secrets)
    }

    /// Returns the report with these secrets redacted.
    #[must_use]
    pub fn redact_report(&self, report: ReportStream) -> ReportStream {
        let secrets = self.clone();
        let hide = move |part: Result<Bytes, String>| {
            ready(match part {
                Ok(bytes) => secrets.without(&bytes),
                Err(why) => Err(secrets.text(&why)),
            })
        };
        report.then(hide).boxed()
    }

    fn without(&self, bytes: &[u8]) -> Result<Bytes, String> {
        // JSON may escape the characters of a secret, so search the parsed values instead of the
        // bytes.
        let mut value: Value = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        self.hide(&mut value);
        document(&value)
    }

    fn hide(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.hide(field)),
            _ => {}
        }
    }

    fn text(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Secrets are redacted in nested values and in errors, even if JSON escapes them or one secret
    /// contains another.
    #[tokio::test]
    async fn secrets_stay_here() {
        let secrets = Secrets::new(vec!["pass".into(), "pass\"word\\".into(), String::new()]);
        let said = serde_json::json!({ "a": ["x pass\"word\\ y", 1], "b": { "c": "passing" } });
        let parts = [document(&said), Err("the pass".to_owned())];
        let reported: Vec<_> = secrets.redact_report(stream::iter(parts).boxed()).collect().await;
        let value: Value =
            serde_json::from_slice(reported[0].as_ref().expect("JSON")).expect("JSON");
        let hidden = serde_json::json!({ "a": ["x [secret] y", 1], "b": { "c": "[secret]ing" } });
        assert_eq!(value, hidden);
        assert_eq!(reported[1], Err("the [secret]".to_owned()));
    }
}
