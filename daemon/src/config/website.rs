//! The domain of websites. Their scripts are written by anybody who can write to a bucket, so no
//! host of S3 or the console may be in that domain.

use holdfast_node::failure::FatalError;
use holdfast_website::WebsiteDomain;

use super::{domains, web_url::web_url};

const NAME: &str = "HOLDFAST_WEBSITE_DOMAIN";

pub(super) fn parse(text: &str) -> Result<WebsiteDomain, FatalError> {
    match domains::parse([text]).as_deref() {
        // S3 and the console are always served at `localhost` and `s3.localhost`.
        Ok(names @ [_, ..])
            if !names.iter().any(|it| it == "localhost" || it == "s3.localhost") =>
        {
            Ok(WebsiteDomain::new(names.join(",")))
        }
        _ => Err(FatalError::new(
            format!("invalid {NAME}: {text} is not a list of DNS names that only websites use"),
            "use a name such as sites.example, or web.localhost for a trial",
        )
        .in_setting(NAME)),
    }
}

/// Fails if a website's host could also be a host of `s3_domains`, or that of one of `urls`.
pub(super) fn check_apart<'a>(
    website: &WebsiteDomain,
    s3_domains: &'a [String],
    mut urls: impl Iterator<Item = &'a String>,
) -> Result<(), FatalError> {
    let is_inside = |host: &str| website.bucket_in(host).is_some();
    let is_above = |domain: &String| {
        website.as_str().split(',').any(|name| name.ends_with(&format!(".{domain}")))
    };
    let has_host_inside =
        |url: &&String| web_url(url).is_some_and(|url| url.host().is_some_and(is_inside));
    let domain = s3_domains.iter().find(|domain| is_inside(domain) || is_above(domain));
    let Some(shared) = domain.or_else(|| urls.find(has_host_inside)) else { return Ok(()) };
    Err(FatalError::new(
        format!(
            "invalid {NAME}: websites below {} would share an origin with {shared}",
            website.as_str()
        ),
        "give websites a domain of their own, apart from HOLDFAST_DOMAIN and from the hosts of \
         the nodes, HOLDFAST_PUBLIC_URL and HOLDFAST_CONSOLE_URL",
    )
    .in_setting(NAME))
}
