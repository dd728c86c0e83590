//! What a pod asks for: a volume's attributes and its Secret.

use std::collections::BTreeMap;

use holdfast_model_client::{FilePatterns, ModelCredentials, ModelSource};

use crate::messages::NodePublishVolumeRequest;

const ATTRIBUTES: [&str; 4] = ["model", "include", "exclude", "layout"];
/// The prefix of the attributes that the kubelet adds.
const KUBELET_PREFIX: &str = "csi.storage.k8s.io/";

pub(crate) struct Volume {
    pub source: ModelSource,
    pub patterns: FilePatterns,
    /// Whether the volume is a Hugging Face cache, instead of the model's files themselves.
    pub is_hub_cache: bool,
    pub credentials: ModelCredentials,
}

impl Volume {
    /// The error is for the pod's events, and has no value of the Secret.
    pub(crate) fn read(request: &NodePublishVolumeRequest) -> Result<Self, String> {
        if request.volume_capability.as_ref().is_none_or(|it| it.mount.is_none()) {
            return Err("the volume capability must be a file system mount".to_owned());
        }
        // A container runtime remounts any other volume as writable, and all pods share the files.
        if !request.readonly {
            return Err("a model cannot be written; set `readOnly: true` under `csi`".to_owned());
        }
        let attributes = &request.volume_context;
        let is_known = |name: &str| ATTRIBUTES.contains(&name) || name.starts_with(KUBELET_PREFIX);
        if let Some(name) = attributes.keys().find(|name| !is_known(name)) {
            return Err(format!("unknown volume attribute {name}; use {}", ATTRIBUTES.join(", ")));
        }
        let source: ModelSource = attributes
            .get("model")
            .ok_or("set the volume attribute `model` to ORG/NAME[@REVISION] or s3://BUCKET/PREFIX")?
            .parse()?;
        let is_hub_cache = match attributes.get("layout").map(String::as_str) {
            None | Some("plain") => false,
            Some("huggingface") if matches!(source, ModelSource::Hub { .. }) => true,
            Some("huggingface") => {
                return Err(format!("{source} is not a model of the hub; remove `layout`"));
            }
            Some(other) => return Err(format!("unknown layout {other}; use plain or huggingface")),
        };
        let list = |name: &str| -> Vec<String> {
            let patterns = attributes.get(name).into_iter().flat_map(|text| text.split(','));
            patterns.map(str::trim).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        let patterns = FilePatterns::parse(&list("include"), &list("exclude"))?;
        Ok(Self { source, patterns, is_hub_cache, credentials: credentials(&request.secrets)? })
    }
}

/// Reads the chart's names, or the clients' variables, so that one Secret serves `envFrom` too.
fn credentials(secrets: &BTreeMap<String, String>) -> Result<ModelCredentials, String> {
    let get = |names: [&str; 2]| {
        names.iter().find_map(|name| secrets.get(*name)).map(|value| value.trim().to_owned())
    };
    let access_key = get(["accessKey", "AWS_ACCESS_KEY_ID"]);
    let secret_key = get(["secretKey", "AWS_SECRET_ACCESS_KEY"]);
    let session_token = get(["sessionToken", "AWS_SESSION_TOKEN"]);
    match (access_key, secret_key, get(["token", "HF_TOKEN"])) {
        (Some(access_key), Some(secret_key), _) => {
            Ok(ModelCredentials::Key { access_key, secret_key, session_token })
        }
        (None, None, Some(token)) => Ok(ModelCredentials::Token(token)),
        _ if secrets.is_empty() => Ok(ModelCredentials::Anonymous),
        _ => {
            Err("the Secret of nodePublishSecretRef needs accessKey and secretKey, or token".into())
        }
    }
}
