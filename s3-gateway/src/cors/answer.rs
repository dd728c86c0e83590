//! Evaluates a bucket's CORS rules and builds the response headers.
//!
//! | request | a rule matches | no rule matches |
//! |---|---|---|
//! | preflight (`OPTIONS`) | CORS headers | an error that says what is missing |
//! | any other | CORS headers | only `Vary`, so the browser hides the response from the script |

use http::{
    HeaderMap, HeaderName, HeaderValue, Method,
    header::{
        ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS,
        ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD,
        ORIGIN, VARY,
    },
};
use s3s::S3Result;

use crate::{
    cors::{CorsRule, CorsRules, METHODS},
    error::{denied, invalid},
};

/// The most headers that a request may list. Scripts send a few, and thousands from an attacker
/// would take long to compare.
const REQUESTED_MAX: usize = 100;

/// The value of `Vary`, which stops a cache from serving one site's response to another.
const VARIES: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";

/// S3's message, including its misspelling.
const NOT_ALLOWED: &str = "CORSResponse: This CORS request is not allowed. This is usually because the evalution of Origin, \
                           request method / Access-Control-Request-Method or Access-Control-Request-Headers are not \
                           whitelisted by the resource's CORS spec.";

/// The origin, method and headers that a browser wants to use.
struct CorsRequest<'r> {
    origin: &'r str,
    method: &'r str,
    headers: Vec<&'r str>,
}

impl CorsRules {
    /// The CORS headers for the response to a request, whatever its status; `None` if there are no
    /// rules.
    ///
    /// `Vary` is included even if no rule matches. Otherwise a browser could cache the response to
    /// an image request and reuse it for a script.
    #[must_use]
    pub fn answer(&self, method: &Method, headers: &HeaderMap) -> Option<HeaderMap> {
        if self.0.is_empty() {
            return None;
        }
        // S3 uses `Access-Control-Request-Method` even if the request is not a preflight.
        let method = text(headers, &ACCESS_CONTROL_REQUEST_METHOD).unwrap_or(method.as_str());
        let allowed = text(headers, &ORIGIN)
            .and_then(|origin| self.allowed(&CorsRequest::new(origin, method, headers)));
        Some(allowed.unwrap_or_else(varying))
    }

    /// The headers of the 200 response to a preflight request.
    ///
    /// # Errors
    /// S3's error if a required header is missing, or if no rule allows the request.
    pub fn preflight(&self, headers: &HeaderMap) -> S3Result<HeaderMap> {
        let Some(origin) = text(headers, &ORIGIN) else {
            let message = "Insufficient information. Origin request header needed.";
            return Err(invalid("BadRequest", message));
        };
        let method = text(headers, &ACCESS_CONTROL_REQUEST_METHOD);
        let Some(method) = method.filter(|method| METHODS.contains(method)) else {
            let named = method.unwrap_or("null");
            let message = format!("Invalid Access-Control-Request-Method: {named}");
            return Err(invalid("BadRequest", message));
        };
        if self.0.is_empty() {
            let message = "CORSResponse: CORS is not enabled for this bucket.";
            return Err(denied("AccessForbidden", Some(message), &[]));
        }
        let cors_request = CorsRequest::new(origin, method, headers);
        self.allowed(&cors_request).ok_or_else(|| {
            let detail = self.obstacle(&cors_request);
            denied("AccessForbidden", Some(NOT_ALLOWED), &[("Detail", detail)])
        })
    }

    /// The response headers from the first rule that matches.
    fn allowed(&self, cors_request: &CorsRequest<'_>) -> Option<HeaderMap> {
        self.0.iter().find_map(|rule| {
            let origin = rule.origin(cors_request.origin)?;
            let fits =
                rule.has_method(cors_request.method) && rule.has_headers(&cors_request.headers);
            fits.then(|| rule.answer(origin, &cors_request.headers))
        })
    }

    /// Explains why no rule matches, which users otherwise find hard to debug.
    fn obstacle(&self, cors_request: &CorsRequest<'_>) -> &'static str {
        let of_origin = || self.0.iter().filter(|rule| rule.origin(cors_request.origin).is_some());
        if of_origin().next().is_none() {
            "no CORS rule matches this origin"
        } else if !of_origin().any(|rule| rule.has_method(cors_request.method)) {
            "no CORS rule allows this method for this origin"
        } else {
            "no CORS rule allows all requested headers for this origin and method"
        }
    }
}

impl CorsRule {
    /// The value of `Access-Control-Allow-Origin`: `*` if that is the first matching pattern,
    /// otherwise `asking`. `None` if no pattern matches.
    fn origin<'q>(&self, asking: &'q str) -> Option<&'q str> {
        let fitting = |pattern: &&String| fits(pattern, asking, |one, other| one == other);
        let pattern = self.allowed_origins.iter().find(fitting)?;
        Some(if pattern == "*" { "*" } else { asking })
    }

    fn has_method(&self, method: &str) -> bool {
        self.allowed_methods.iter().any(|allowed| allowed == method)
    }

    fn has_headers(&self, requested: &[&str]) -> bool {
        let is_allowed = |header: &&str| {
            self.allowed_headers
                .iter()
                .any(|allowed| fits(allowed, header, <[u8]>::eq_ignore_ascii_case))
        };
        requested.len() <= REQUESTED_MAX && requested.iter().all(is_allowed)
    }

    fn answer(&self, origin: &str, requested: &[&str]) -> HeaderMap {
        let max_age = self.max_age_seconds.map(|seconds| seconds.to_string());
        // Browsers refuse credentials with the origin `*` (Fetch standard, "CORS protocol and
        // credentials").
        let credentials = if origin == "*" || self.forbids_credentials { "" } else { "true" };
        let said = [
            (ACCESS_CONTROL_ALLOW_ORIGIN, origin),
            (ACCESS_CONTROL_ALLOW_METHODS, &self.allowed_methods.join(", ")),
            (ACCESS_CONTROL_ALLOW_HEADERS, &requested.join(", ")),
            (ACCESS_CONTROL_EXPOSE_HEADERS, &self.expose_headers.join(", ")),
            (ACCESS_CONTROL_MAX_AGE, &max_age.unwrap_or_default()),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials),
        ];
        let mut answer = varying();
        for (name, value) in said.into_iter().filter(|(_, value)| !value.is_empty()) {
            if let Ok(value) = HeaderValue::from_str(value) {
                answer.insert(name, value);
            }
        }
        answer
    }
}

impl<'r> CorsRequest<'r> {
    fn new(origin: &'r str, method: &'r str, headers: &'r HeaderMap) -> Self {
        let requested = headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS).iter();
        let names =
            requested.filter_map(|names| names.to_str().ok()).flat_map(|names| names.split(','));
        let names = names.map(str::trim).filter(|name| !name.is_empty());
        Self { origin, method, headers: names.collect() }
    }
}

fn varying() -> HeaderMap {
    HeaderMap::from_iter([(VARY, HeaderValue::from_static(VARIES))])
}

fn text<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Option<&'h str> {
    headers.get(name).and_then(|value| value.to_str().ok()).filter(|text| !text.is_empty())
}

/// Whether `text` matches `pattern`, in which each `*` matches zero or more characters.
fn fits(pattern: &str, text: &str, is_same: fn(&[u8], &[u8]) -> bool) -> bool {
    let text = text.as_bytes();
    let Some((begin, rest)) = pattern.split_once('*') else {
        return is_same(pattern.as_bytes(), text);
    };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    if text.len() < begin.len() + end.len() {
        return false;
    }
    let (first, text) = text.split_at(begin.len());
    let (text, last) = text.split_at(text.len() - end.len());
    let mut pieces = middle.split('*').filter(|piece| !piece.is_empty());
    let rest = pieces.try_fold(text, |text, piece| {
        let at = text.windows(piece.len()).position(|window| is_same(piece.as_bytes(), window))?;
        Some(&text[at + piece.len()..])
    });
    is_same(begin.as_bytes(), first) && is_same(end.as_bytes(), last) && rest.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(json: &str) -> CorsRules {
        serde_json::from_str(json).expect("rules")
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pairs = pairs.iter().filter(|(_, value)| !value.is_empty());
        pairs
            .map(|(name, value)| (HeaderName::from_static(name), value.parse().expect("a value")))
            .collect()
    }

    fn shown(answer: &HeaderMap, name: &str) -> String {
        answer.get(name).map(|value| value.to_str().expect("text").to_owned()).unwrap_or_default()
    }

    const PATTERNS: &str = r#"[
        {"allowed_methods": ["GET"], "allowed_origins": ["*suffix"]},
        {"allowed_methods": ["GET"], "allowed_origins": ["start*end"]},
        {"allowed_methods": ["GET"], "allowed_origins": ["prefix*", "over*erlap"]},
        {"allowed_methods": ["PUT"], "allowed_origins": ["*.put"]}]"#;

    /// Only the origins and methods that a rule names get CORS headers, in both actual and
    /// preflight requests. The origins test the edge cases of the patterns.
    #[test]
    fn origins_and_methods() {
        let rules = rules(PATTERNS);
        for (origin, method, fits) in [
            ("foo.suffix", "GET", true),
            ("foo.suffix", "PUT", false),
            ("foo.suffix", "DELETE", false),
            ("foo.suffix.get", "GET", false),
            ("Foo.SUFFIX", "GET", false),
            ("startend", "GET", true),
            ("start12end", "GET", true),
            ("0start12end", "GET", false),
            ("overlap", "GET", false),
            ("overerlap", "GET", true),
            ("prefix", "GET", true),
            ("bla.prefix", "GET", false),
            ("foo.put", "PUT", true),
            ("foo.put", "GET", false),
        ] {
            let expected = if fits { (origin, method) } else { ("", "") };
            let check = |answer: HeaderMap, how: &str| {
                let said = ["access-control-allow-origin", "access-control-allow-methods"];
                let [allowed, methods] = said.map(|name| shown(&answer, name));
                assert_eq!((&allowed[..], &methods[..]), expected, "{how}: {origin} {method}");
                assert_eq!(shown(&answer, "vary"), VARIES);
            };
            let asked = headers(&[("origin", origin), ("access-control-request-method", method)]);
            let named = method.parse().expect("a method");
            check(rules.answer(&named, &headers(&[("origin", origin)])).expect("rules"), "actual");
            check(rules.answer(&Method::POST, &asked).expect("rules"), "actual, names a method");
            match rules.preflight(&asked) {
                Ok(answer) => check(answer, "preflight"),
                Err(error) => assert!(!fits, "{origin} {method}: {error:?}"),
            }
        }
        let anybody = rules.answer(&Method::GET, &HeaderMap::new()).expect("rules");
        assert_eq!(anybody, varying(), "a request of no script");
        assert_eq!(CorsRules::default().answer(&Method::GET, &headers(&[("origin", "a")])), None);
    }

    /// All fields of a rule appear in the response. Credentials are allowed for an origin that the
    /// rule names, but not for one that matches only `*`.
    #[test]
    fn whole_answers() {
        let rules = rules(
            r#"[{"allowed_origins": ["https://a.example", "*"], "allowed_methods": ["GET", "PUT"],
                "allowed_headers": ["Content-*", "X-Amz-Date"], "expose_headers": ["ETag", "x-amz-meta-a"],
                "max_age_seconds": 3000}]"#,
        );
        let answer = |origin: &str| {
            let asked = [
                ("origin", origin),
                ("access-control-request-method", "PUT"),
                ("access-control-request-headers", "content-type,x-amz-date"),
            ];
            rules.preflight(&headers(&asked)).expect("allowed")
        };
        let mut expected = headers(&[
            ("access-control-allow-origin", "https://a.example"),
            ("access-control-allow-methods", "GET, PUT"),
            ("access-control-allow-headers", "content-type, x-amz-date"),
            ("access-control-expose-headers", "ETag, x-amz-meta-a"),
            ("access-control-max-age", "3000"),
            ("access-control-allow-credentials", "true"),
            ("vary", VARIES),
        ]);
        assert_eq!(answer("https://a.example"), expected);
        expected.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
        expected.remove(ACCESS_CONTROL_ALLOW_CREDENTIALS);
        assert_eq!(answer("https://b.example"), expected);
    }

    /// A refused preflight request gets S3's error and, if no rule matches, the reason.
    #[test]
    fn refusals() {
        let some = rules(
            r#"[{"allowed_origins": ["a"], "allowed_methods": ["GET"], "allowed_headers": ["x-a"]}]"#,
        );
        let none = CorsRules::default();
        let many = vec!["x-a"; REQUESTED_MAX + 1].join(",");
        let origin_needed = "Insufficient information. Origin request header needed.";
        for (rules, origin, method, requested, status, message) in [
            (&none, "", "", "", 400, origin_needed),
            (&some, "", "GET", "", 400, origin_needed),
            (&some, "a", "", "", 400, "Invalid Access-Control-Request-Method: null"),
            (&some, "a", "PATCH", "", 400, "Invalid Access-Control-Request-Method: PATCH"),
            (&none, "a", "GET", "", 403, "CORSResponse: CORS is not enabled for this bucket."),
            (&some, "b", "GET", "", 403, "no CORS rule matches this origin"),
            (&some, "a", "PUT", "", 403, "no CORS rule allows this method for this origin"),
            (&some, "a", "GET", "x-a, x-b", 403, "no CORS rule allows all requested headers"),
            (&some, "a", "GET", &many, 403, "no CORS rule allows all requested headers"),
        ] {
            let asked = [
                ("origin", origin),
                ("access-control-request-method", method),
                ("access-control-request-headers", requested),
            ];
            let error = rules.preflight(&headers(&asked)).expect_err(message);
            assert_eq!(
                error.status_code().map(|status| status.as_u16()),
                Some(status),
                "{message}"
            );
            let code = if status == 400 { "BadRequest" } else { "AccessForbidden" };
            assert_eq!(error.code().as_str(), code);
            assert!(format!("{error:?}").contains(message), "{error:?} does not say {message}");
        }
    }
}
