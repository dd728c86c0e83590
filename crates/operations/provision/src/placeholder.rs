//! Recognizes placeholders that a shell, Kubernetes or a template engine should have replaced.

/// Delimiters that mark a placeholder when they enclose the whole secret.
const ENCLOSING: [(&str, &str); 6] =
    [("${", "}"), ("$(", ")"), ("{{", "}}"), ("<%", "%>"), ("<path:", ">"), ("((", "))")];

/// Whether a secret key is a placeholder. A real password can look like `$name`, so that form
/// counts only in two cases: as `$UPPER_CASE`, and as `$snake_case` if the secret is written in the
/// provisioning file itself (`is_inline`).
pub(crate) fn is_placeholder(secret: &str, is_inline: bool) -> bool {
    let enclosed = |(open, close): (&str, &str)| secret.strip_prefix(open)?.strip_suffix(close);
    let has_reference = |open: &str, close: &[char]| {
        let mut rests = secret.split(open).skip(1);
        rests.any(|rest| rest.split_once(close).is_some_and(|(name, _)| is_name(name)))
    };
    let is_variable =
        |name: &str| is_name(name) && (!secret.starts_with('$') || is_snake_case(name));
    let mut named =
        [("$", ""), ("$$", ""), ("%", "%"), ("<", ">")].into_iter().filter_map(enclosed);
    ENCLOSING.into_iter().any(|pair| enclosed(pair).is_some())
        || has_reference("${", &['}', ':'])
        || has_reference("$(", &[')'])
        || named.any(|name| is_capital_name(name) || (is_inline && is_variable(name)))
        || secret.split('-').filter_map(|part| part.strip_prefix('$')).any(is_capital_name)
        || secret == "<no value>"
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

fn is_snake_case(text: &str) -> bool {
    text.contains('_') && text.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

fn is_capital_name(text: &str) -> bool {
    is_name(text) && !text.contains(|c: char| c.is_ascii_lowercase())
}
