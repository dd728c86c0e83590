//! The settings of the model hub.

use holdfast_hub::PullSettings;
use holdfast_node::failure::FatalError;
use holdfast_s3_gateway::is_new_bucket_name;
use holdfast_services::NodeSecret;

/// The upstream hub, from which this cluster's hub fetches the models that it lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubUpstream {
    /// Its URL, and the allowed repositories.
    pub settings: PullSettings,
    /// Its token.
    pub token: Option<NodeSecret>,
}

pub(super) fn read_upstream<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<HubUpstream>, FatalError> {
    let Some(url) = env("HOLDFAST_HUB_UPSTREAM") else { return Ok(None) };
    let invalid = |problem: &str| {
        FatalError::new(
            format!("invalid settings: {problem}"),
            "pull-through needs settings such as HOLDFAST_HUB_BUCKET=hub \
             HOLDFAST_HUB_UPSTREAM=https://huggingface.co HOLDFAST_HUB_ALLOW='Qwen/*'",
        )
    };
    env("HOLDFAST_HUB_BUCKET").ok_or_else(|| invalid("HOLDFAST_HUB_BUCKET is not set"))?;
    let settings = PullSettings::parse(url, env("HOLDFAST_HUB_ALLOW").unwrap_or_default());
    let token = env("HOLDFAST_HUB_UPSTREAM_TOKEN").map(|it| NodeSecret(it.trim().to_owned()));
    Ok(Some(HubUpstream { settings: settings.map_err(|problem| invalid(&problem))?, token }))
}

pub(super) fn parse_bucket(text: &str) -> Result<String, FatalError> {
    if is_new_bucket_name(text) {
        return Ok(text.to_owned());
    }
    Err(FatalError::new(
        format!("invalid settings: HOLDFAST_HUB_BUCKET is {text}"),
        "use a bucket's name without s3:// or a path, such as hub, or unset it",
    ))
}
