//! Distinguished names of LDAP entries (RFC 4514), which have many equivalent spellings.

use std::fmt::{self, Write as _};

/// The length limit of a DN. It is far more than LDAP servers use, and small enough for a session
/// token.
const BYTES_MAX: usize = 2048;

/// The DN of a user or a group, with attribute names in lower case, no optional spaces, and one
/// way to escape each character. Values keep their case, so compare DNs by [`Self::key`].
#[derive(Clone, Debug)]
pub struct DistinguishedName(String);

impl DistinguishedName {
    /// Parses a DN of at least two components. The name of a local user or group never parses,
    /// because it has no comma.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let components = components(text).filter(|all| all.len() >= 2)?;
        Some(Self(components.join(","))).filter(|dn| dn.0.len() <= BYTES_MAX)
    }

    /// The normalised spelling.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// A form that is equal for all spellings of this DN. It is an LDAP user's name in the cluster.
    #[must_use]
    pub fn key(&self) -> String {
        fold_case(&self.0)
    }

    /// Whether the entry is in the subtree of `base`.
    #[must_use]
    pub fn is_within(&self, base: &str) -> bool {
        let folded = |dn| Some(components(dn)?.iter().map(|it| fold_case(it)).collect::<Vec<_>>());
        folded(&self.0).zip(folded(base)).is_some_and(|(own, base)| own.ends_with(&base))
    }
}

impl fmt::Display for DistinguishedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Converts to lower case. Characters such as the kelvin sign are kept, because an LDAP server may
/// distinguish them from the letter that they would become.
pub(super) fn fold_case(text: &str) -> String {
    let fold = |c: char| c.to_lowercase().find(|lower| lower.to_uppercase().eq([c])).unwrap_or(c);
    text.chars().map(fold).collect()
}

fn components(text: &str) -> Option<Vec<String>> {
    let component = |text| {
        let mut pairs = split_unescaped(text, '+').map(pair).collect::<Option<Vec<_>>>()?;
        pairs.sort_by_cached_key(|pair| fold_case(pair));
        Some(pairs.join("+"))
    };
    split_unescaped(text, ',').map(component).collect()
}

fn split_unescaped(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |c| {
        let splits = c == separator && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
}

/// Normalises `attribute=value`.
fn pair(text: &str) -> Option<String> {
    let (attribute, value) = text.split_once('=')?;
    let attribute = attribute.trim_matches(' ').to_ascii_lowercase();
    let is_name = attribute.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    let value = unescape(value.trim_start_matches(' '))?;
    let is_valid = is_name && !attribute.is_empty() && !value.is_empty();
    is_valid.then(|| format!("{attribute}={}", escape(&value)))
}

/// Decodes a value, without the unescaped spaces at its end.
fn unescape(text: &str) -> Option<String> {
    let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
    let mut bytes = text.bytes();
    let mut value = Vec::new();
    let mut significant = 0;
    while let Some(byte) = bytes.next() {
        value.push(match byte {
            b'\\' => match bytes.next()? {
                high if high.is_ascii_alphanumeric() => digit(high)? * 16 + digit(bytes.next()?)?,
                literal => literal,
            },
            _ => byte,
        });
        if byte != b' ' {
            significant = value.len();
        }
    }
    value.truncate(significant);
    String::from_utf8(value).ok()
}

fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for (at, c) in value.char_indices() {
        match c {
            '"' | '+' | ',' | ';' | '<' | '>' | '\\' => escaped.extend(['\\', c]),
            ' ' | '#' if at == 0 => escaped.extend(['\\', c]),
            ' ' if at + 1 == value.len() => escaped.push_str("\\20"),
            _ if c.is_ascii_control() => _ = write!(escaped, "\\{:02x}", u32::from(c)),
            _ => escaped.push(c),
        }
    }
    escaped
}
