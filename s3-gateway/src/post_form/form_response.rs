//! The response to a successful POST upload.

use holdfast_sigv4::text;
use http::{HeaderValue, Response, StatusCode, Uri, header};
use quick_xml::escape::escape;

use crate::post_form::fields::Fields;

/// The response that a form requests: a redirect, or a status code.
#[derive(Debug)]
pub struct PostResponseSpec {
    bucket: String,
    key: String,
    redirect: Option<String>,
    status: StatusCode,
}

impl PostResponseSpec {
    pub(super) fn new(fields: &Fields, bucket: &str, key: &str) -> Self {
        let redirect = fields.get("success_action_redirect").or_else(|| fields.get("redirect"));
        // S3: "If the value is set to an invalid value, Amazon S3 returns an empty document with a
        // 204 status code."
        let status = match fields.get("success_action_status") {
            Some("200") => StatusCode::OK,
            Some("201") => StatusCode::CREATED,
            _ => StatusCode::NO_CONTENT,
        };
        let redirect = redirect.filter(|url| is_page(url)).map(str::to_owned);
        Self { bucket: bucket.to_owned(), key: key.to_owned(), redirect, status }
    }

    /// Makes the response name the key under which the file is stored.
    pub(crate) fn set_key(&mut self, key: &str) {
        key.clone_into(&mut self.key);
    }

    /// Converts the response of the PUT into the form's response. Errors are returned unchanged.
    /// `form_url` is the URL that the form was posted to, and the key is appended to it for the
    /// object's URL.
    #[must_use]
    pub fn of(&self, stored: Response<s3s::Body>, form_url: &str) -> Response<s3s::Body> {
        if !stored.status().is_success() {
            return stored;
        }
        let (mut parts, _) = stored.into_parts();
        let etag = parts.headers.get(header::ETAG).and_then(|etag| etag.to_str().ok());
        let etag = etag.unwrap_or_default().to_owned();
        let object =
            format!("{}/{}", form_url.trim_end_matches('/'), text::path(self.key.as_bytes()));
        let (status, location) = match &self.redirect {
            Some(url) => (StatusCode::SEE_OTHER, self.with_object(url, &etag)),
            None => (self.status, object.clone()),
        };
        parts.status = status;
        parts.headers.remove(header::CONTENT_LENGTH);
        parts.headers.remove(header::CONTENT_TYPE);
        if let Ok(location) = HeaderValue::from_str(&location) {
            parts.headers.insert(header::LOCATION, location);
        }
        if status != StatusCode::CREATED {
            return Response::from_parts(parts, s3s::Body::empty());
        }
        parts.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        Response::from_parts(parts, self.xml(&object, &etag).into())
    }

    /// The redirect URL, with the bucket, key and ETag added to its query.
    fn with_object(&self, url: &str, etag: &str) -> String {
        let (page, fragment) = url.find('#').map_or((url, ""), |at| url.split_at(at));
        let joint = if page.contains('?') { '&' } else { '?' };
        let said = [("bucket", &self.bucket[..]), ("key", &self.key), ("etag", etag)];
        let said = said.map(|pair| text::query(&[pair])).join("&");
        format!("{page}{joint}{said}{fragment}")
    }

    fn xml(&self, object: &str, etag: &str) -> String {
        let elements =
            [("Location", object), ("Bucket", &self.bucket), ("Key", &self.key), ("ETag", etag)];
        let elements = elements.map(|(name, value)| format!("<{name}>{}</{name}>", escape(value)));
        let elements = elements.concat();
        format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse>{elements}</PostResponse>"
        )
    }
}

/// Whether `url` is an absolute HTTP or HTTPS URL. As in S3, any other redirect is ignored.
fn is_page(url: &str) -> bool {
    let read = url.parse::<Uri>().ok();
    read.is_some_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https")) && url.host().is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Status, location and body for a form with these fields, whose file is stored as `a b/<c>`.
    fn answer<const N: usize>(fields: [(&str, &str); N]) -> (u16, String, String) {
        let answer = PostResponseSpec::new(&fields.into(), "bkt", "a b/<c>");
        let stored = Response::builder().header("etag", "\"0f\"").header("content-length", "0");
        let stored = stored.body(s3s::Body::empty()).expect("a response");
        let mut answered = answer.of(stored, "http://store.example/bkt/");
        assert_eq!(answered.headers()["etag"], "\"0f\"");
        let location = answered.headers()["location"].to_str().expect("text").to_owned();
        let body = answered.body_mut().take_bytes().unwrap_or_default();
        (answered.status().as_u16(), location, String::from_utf8_lossy(&body).into_owned())
    }

    /// Goal: a successful upload gets the response that its form requests. Method: each status and
    /// kind of redirect, and invalid values.
    #[test]
    fn answers_that_forms_ask_for() {
        let object = "http://store.example/bkt/a%20b/%3Cc%3E";
        let xml = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse><Location>{object}</Location><Bucket>bkt</Bucket>\
             <Key>a b/&lt;c&gt;</Key><ETag>&quot;0f&quot;</ETag></PostResponse>"
        );
        for (status, answered, body) in
            [("", 204, ""), ("200", 200, ""), ("201", 201, &xml[..]), ("404", 204, "")]
        {
            let expected = (answered, object.to_owned(), body.to_owned());
            assert_eq!(answer([("success_action_status", status)]), expected, "{status}");
        }
        let parameters = "bucket=bkt&key=a%20b%2F%3Cc%3E&etag=%220f%22";
        for (page, location) in [
            ("http://a.example", format!("http://a.example?{parameters}")),
            (
                "https://a.example/done?n=1#top",
                format!("https://a.example/done?n=1&{parameters}#top"),
            ),
        ] {
            let expected = (303, location, String::new());
            assert_eq!(
                answer([("success_action_redirect", page), ("success_action_status", "201")]),
                expected
            );
            assert_eq!(answer([("redirect", page)]), expected, "the older name");
        }
        for none in
            ["", "/done", "javascript:alert(1)", "ftp://a.example/", "http://a.example/\r\nx: y"]
        {
            assert_eq!(answer([("redirect", none)]).0, 204, "{none}");
        }
    }

    /// Goal: a failed upload is not reported as stored. Method: convert an error response for a
    /// form that has a redirect.
    #[test]
    fn errors_stay() {
        let answer = PostResponseSpec::new(&[("redirect", "http://a.example/")].into(), "bkt", "k");
        let failed = Response::builder().status(404).body(s3s::Body::from("why".to_owned()));
        let answered = answer.of(failed.expect("a response"), "http://store.example/bkt");
        assert_eq!((answered.status().as_u16(), answered.headers().len()), (404, 0));
    }
}
