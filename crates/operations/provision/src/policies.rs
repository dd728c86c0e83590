//! Policies: IAM documents, the `statements` of MinIO's Helm chart, and those for anonymous access.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    manifest::{AnonymousAccess, PolicySpec, PolicyText},
    value::{FileValue, Parsed},
    yaml,
};

const VERSION: &str = "2012-10-17";

/// Reads an entry of `policies`.
pub(crate) fn read_named(entry: &FileValue) -> Parsed<PolicySpec> {
    entry.check_fields(&["name", "statements", "document"])?;
    Ok(PolicySpec { name: entry.required_text("name")?, policy: read_text(entry)? })
}

/// Reads the `policy` of an access key.
pub(crate) fn read_inline(policy: &FileValue) -> Parsed<PolicyText> {
    policy.check_fields(&["statements", "document"])?;
    read_text(policy)
}

fn read_text(entry: &FileValue) -> Parsed<PolicyText> {
    match (entry.get("statements"), entry.get("document")) {
        (Some(statements), None) => {
            let statements = statements.list()?.iter().map(read_statement);
            let statements = statements.collect::<Parsed<Vec<_>>>()?;
            let json = json!({ "Version": VERSION, "Statement": statements }).to_string();
            Ok(PolicyText { json, is_minio: true })
        }
        (None, Some(document)) => {
            let document = yaml::embedded(document)?;
            document.map()?;
            Ok(PolicyText { json: document.to_json().to_string(), is_minio: false })
        }
        _ => Err(entry.error("a policy needs either statements or a document")),
    }
}

fn read_statement(entry: &FileValue) -> Parsed<Value> {
    entry.check_fields(&["effect", "actions", "resources", "conditions"])?;
    let effect = entry.get("effect").map_or(Ok("Allow"), FileValue::text)?;
    let mut statement = json!({ "Effect": effect, "Action": entry.required("actions")?.to_json() });
    let non_empty = |name| entry.get(name).filter(|it| !it.list().is_ok_and(<[_]>::is_empty));
    if let Some(resources) = non_empty("resources") {
        statement["Resource"] = resources.to_json();
    }
    if let Some(conditions) = non_empty("conditions") {
        statement["Condition"] = read_conditions(conditions)?;
    }
    Ok(statement)
}

/// Reads `conditions` in the form of MinIO's Helm chart: a list of operators, each with the text of
/// a JSON object without the outer braces. A YAML map is accepted in place of that text.
fn read_conditions(conditions: &FileValue) -> Parsed<Value> {
    let mut operators: BTreeMap<&str, BTreeMap<String, Value>> = BTreeMap::new();
    for item in conditions.list()? {
        for (operator, field) in item.map()? {
            let keys = match field.text() {
                Ok(text) => yaml::parse_within(field, &format!("{{{text}}}")),
                Err(_) => Ok(field.clone()),
            };
            let keys = keys.map_err(|error| field.error(error.cause))?;
            let known = operators.entry(operator).or_default();
            for (key, values) in keys.map()? {
                if known.insert(key.clone(), values.to_json()).is_some() {
                    return Err(field.error(format!("{operator} tests {key} twice; use one list")));
                }
            }
        }
    }
    Ok(json!(operators))
}

impl AnonymousAccess {
    /// Parses a permission name of `mc anonymous set`, such as `download`.
    ///
    /// # Errors
    /// When the word is unknown.
    pub fn parse(word: &str) -> Result<Self, String> {
        match word.to_ascii_lowercase().as_str() {
            "" | "none" | "private" => Ok(Self::None),
            "download" => Ok(Self::Download),
            "upload" => Ok(Self::Upload),
            "public" => Ok(Self::Public),
            _ => Err(format!("unknown policy {word:?}; use none, download, upload or public")),
        }
    }

    /// The actions on the bucket, and those on its objects.
    #[must_use]
    pub fn actions(self) -> (Vec<&'static str>, Vec<&'static str>) {
        let mut on_bucket = vec!["s3:GetBucketLocation"];
        let mut on_objects = Vec::new();
        if matches!(self, Self::Download | Self::Public) {
            on_bucket.push("s3:ListBucket");
            on_objects.push("s3:GetObject");
        }
        if matches!(self, Self::Upload | Self::Public) {
            on_bucket.push("s3:ListBucketMultipartUploads");
            on_objects.extend(["s3:PutObject", "s3:DeleteObject"]);
            on_objects.extend(["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"]);
        }
        (on_bucket, on_objects)
    }

    /// The bucket policy that grants this access; `None` for [`Self::None`].
    #[must_use]
    pub fn policy(self, bucket: &str) -> Option<String> {
        let (on_bucket, on_objects) = self.actions();
        let statements = [(on_bucket, ""), (on_objects, "/*")].map(|(actions, keys)| {
            json!({
                "Effect": "Allow",
                "Principal": { "AWS": ["*"] },
                "Action": actions,
                "Resource": [format!("arn:aws:s3:::{bucket}{keys}")],
            })
        });
        let policy = json!({ "Version": VERSION, "Statement": statements });
        (self != Self::None).then(|| policy.to_string())
    }
}
