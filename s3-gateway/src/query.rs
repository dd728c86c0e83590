//! The query of a request as decoded names and values.

use std::borrow::Cow;

use holdfast_sigv4::text;

/// A decoded name and value of a query.
pub(crate) type Pair<'q> = (Cow<'q, str>, Cow<'q, str>);

/// Decoded names and values of a query string, in which a plus is a space.
pub(crate) fn pairs(query: &str) -> Vec<Pair<'_>> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decoded(name), decoded(value))).collect()
}

fn decoded(text: &str) -> Cow<'_, str> {
    match text::decode_query(text) {
        Cow::Borrowed(bytes) => String::from_utf8_lossy(bytes),
        Cow::Owned(bytes) => Cow::Owned(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

pub(crate) fn value<'a>(query: &'a [Pair<'_>], name: &str) -> Option<&'a str> {
    query.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_ref())
}
