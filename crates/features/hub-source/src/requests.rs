//! Requests to another hub.

use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_remote::{
    HttpClient, HttpResponse,
    s3::{CallError, ServerRole},
    within,
};
use holdfast_types::Backoff;
use http::{HeaderMap, Request, StatusCode, header};
use url::Url;

/// The pause before a retry. Its maximum also limits the pause that a server can ask for.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// The longest pause if `is_patient` is false.
const SHORT_PAUSE_SECONDS: u64 = 4;

/// The headers of an error response from which clients choose their exception and retry delay.
pub const REFUSAL_HEADERS: [&str; 4] =
    ["x-error-message", "retry-after", "ratelimit", "ratelimit-policy"];

const REDIRECTS_MAX: usize = 10;

/// Another hub, with the timeouts and retries for calls to it.
#[derive(Clone)]
pub struct UpstreamHub {
    /// Must have an `OutboundGuard`, because redirects are followed.
    pub http: HttpClient,
    /// What clients would set as `HF_ENDPOINT`.
    pub base: Url,
    /// Sent only to the origin of `base`.
    pub token: Option<String>,
    /// The option or variable that sets `base`, for error messages.
    pub url_setting: &'static str,
    /// The option or variable that sets `token`, for error messages.
    pub token_setting: &'static str,
    /// A request fails if no byte arrives for this long.
    pub idle_max: Duration,
    /// The most retries of a request. The pauses between them start at one second and double,
    /// unless the hub asks for a different pause.
    pub retries_max: u32,
    /// If true, a pause between retries may exceed `SHORT_PAUSE_SECONDS`, for example to wait for a
    /// rate limit. A file's first request is then also retried if it cannot connect.
    pub is_patient: bool,
    /// Reports each retry.
    pub note: fn(&str),
}

/// Why another hub did not return something.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    /// The hub denies access, says that something does not exist, or limits the rate.
    #[error("{message}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// Hugging Face's error code; may be empty.
        code: String,
        /// The problem and its fix.
        message: String,
        /// Those of [`REFUSAL_HEADERS`] that the response had.
        headers: Vec<(String, String)>,
        /// The time until a rate limit ends, if the hub names it.
        wait_seconds: Option<u64>,
    },
    /// The request failed, so it is unknown whether the requested item exists.
    #[error(transparent)]
    Failed(#[from] CallError),
}

impl From<UpstreamError> for CallError {
    fn from(error: UpstreamError) -> Self {
        match error {
            UpstreamError::Failed(error) => error,
            refusal => Self::Invalid(refusal.to_string()),
        }
    }
}

impl UpstreamHub {
    pub(crate) fn url(&self, escaped_path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{escaped_path}", self.base.path().trim_end_matches('/')));
        url
    }

    /// A successful response and its URL, after redirects and retries. With `is_first`, the request
    /// is not retried if it cannot connect, so that a wrong URL is reported at once.
    #[dyn_async]
    pub(crate) async fn get(
        &self,
        url: &Url,
        range: Option<&str>,
        is_first: bool,
    ) -> Result<(HttpResponse, Url), UpstreamError> {
        let mut failures = 0;
        loop {
            let (problem, asked_seconds) = match self.follow(url, range).await {
                Ok(found) if found.0.status.is_success() => return Ok(found),
                Ok((response, last)) => {
                    let is_from_hub = last.origin() == url.origin();
                    let refusal =
                        self.refusal(url, response.status, &response.headers, is_from_hub);
                    if !matches!(response.status.as_u16(), 408 | 429 | 500 | 502..=504) {
                        return Err(refusal);
                    }
                    (refusal, asked_pause(&response.headers))
                }
                Err(error) if is_first || !error.is_transient() => return Err(error.into()),
                Err(error) => (error.into(), None),
            };
            self.pause(&mut failures, problem, asked_seconds).await?;
        }
    }

    pub(crate) async fn follow(
        &self,
        first: &Url,
        range: Option<&str>,
    ) -> Result<(HttpResponse, Url), CallError> {
        let mut url = first.clone();
        for _ in 0..REDIRECTS_MAX {
            let mut request = Request::get(url.as_str()).header("accept-encoding", "identity");
            if let Some(token) = self.token.as_ref().filter(|_| url.origin() == self.base.origin())
            {
                request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
            }
            if let Some(range) = range {
                request = request.header(header::RANGE, range);
            }
            let request = request.body(Bytes::new()).map_err(|_| {
                CallError::Invalid(format!("the token for {first}, or its redirect, is malformed"))
            })?;
            let sending = async { self.http.send(request).await.map_err(String::from) };
            // The rest of a redirect's URL may be a secret.
            let response =
                within(self.idle_max, sending).await.map_err(|why| CallError::Unreachable {
                    role: ServerRole::Source,
                    detail: format!("{}: {why}", url.origin().ascii_serialization()),
                })?;
            if !response.status.is_redirection() {
                return Ok((response, url));
            }
            url = redirect_target(&url, &response.headers).ok_or_else(|| {
                CallError::Invalid(format!("{first} redirects to an invalid or insecure URL"))
            })?;
            response.into_status().await;
        }
        Err(CallError::Invalid(format!("{first} redirects too many times")))
    }

    /// Waits before a retry, or fails with `problem` after the last one.
    pub(crate) async fn pause(
        &self,
        failures: &mut u32,
        problem: UpstreamError,
        seconds: Option<u64>,
    ) -> Result<(), UpstreamError> {
        let seconds = seconds.unwrap_or(BACKOFF.pause(*failures + 1).as_secs());
        let seconds = seconds.min(BACKOFF.max.as_secs());
        if *failures == self.retries_max || (seconds > SHORT_PAUSE_SECONDS && !self.is_patient) {
            return Err(problem);
        }
        *failures += 1;
        (self.note)(&format!("{problem}; retrying in {seconds} s"));
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    /// Turns an error response into an [`UpstreamError`]. A proxy's 404 has no error code, and does
    /// not mean "missing". A CDN's 403 is about its signed URL, and not about the repository.
    pub(crate) fn refusal(
        &self,
        url: &Url,
        mut status: StatusCode,
        headers: &HeaderMap,
        is_from_hub: bool,
    ) -> UpstreamError {
        let text = |name| header_text(headers, name);
        let mut code = text("x-error-code");
        let details = format!("{code} {}", text("x-error-message"));
        let problem = format!("{url} returned {status}: {}", details.trim());
        let mut message = problem.trim_end_matches([' ', ':', '.']).to_owned();
        if matches!(status.as_u16(), 401 | 403 | 404) {
            message += &format!("; check the name and the revision, and {}", self.token_hint());
        }
        // This is how huggingface.co hides from anonymous clients whether a repository exists.
        if status == 401 && self.token.is_none() && code != "GatedRepo" {
            code = "RepoNotFound";
        }
        let is_missing = matches!(code, "RepoNotFound" | "RevisionNotFound");
        match status.as_u16() {
            401 | 403 | 404 if is_from_hub && is_missing => status = StatusCode::NOT_FOUND,
            401 | 403 | 410 | 451 if is_from_hub => {}
            429 => {}
            _ => return CallError::Invalid(message).into(),
        }
        let names = REFUSAL_HEADERS.into_iter().filter(|name| !text(name).is_empty());
        let wait_seconds = asked_pause(headers).filter(|_| status == 429);
        UpstreamError::Refused {
            status,
            code: code.to_owned(),
            message,
            headers: names.map(|name| (name.to_owned(), text(name).to_owned())).collect(),
            wait_seconds: wait_seconds.map(|seconds| seconds.min(BACKOFF.max.as_secs())),
        }
    }

    pub(crate) fn token_hint(&self) -> String {
        let setting = self.token_setting;
        format!("if the repository is gated or private, get access to it and set {setting}")
    }

    pub(crate) fn malformed(&self, url: &Url) -> CallError {
        let fix = self.url_setting;
        CallError::Invalid(format!("{url} did not return what a hub's API returns; check {fix}"))
    }
}

/// The URL that a redirect leads to; `None` if it is invalid or leaves HTTPS.
pub(crate) fn redirect_target(from: &Url, headers: &HeaderMap) -> Option<Url> {
    let target = from.join(header_text(headers, "location")).ok();
    target.filter(|it| it.scheme() == "https" || it.scheme() == from.scheme())
}

/// The seconds in `Retry-After`, or in `RateLimit: "api";r=0;t=SECONDS`.
pub(crate) fn asked_pause(headers: &HeaderMap) -> Option<u64> {
    let until_reset = || header_text(headers, "ratelimit").split_once(";r=0;t=")?.1.parse().ok();
    header_text(headers, "retry-after").parse().ok().or_else(until_reset)
}

pub(crate) fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
