//! What the environment says of the cluster to ask, where no flag does.

/// Where a node is when nobody says.
pub(crate) const ENDPOINT: &str = "http://127.0.0.1:9000";

/// Takes empty settings for none, and MinIO's keys where ours are not set, as nodes do.
pub(crate) fn settle(
    endpoint: &mut String,
    (user, password): (&mut Option<String>, &mut Option<String>),
    variable: impl Fn(&str) -> Option<String>,
) {
    if endpoint.is_empty() {
        ENDPOINT.clone_into(endpoint);
    }
    let find = |name| variable(name).filter(|text| !text.is_empty());
    for key in [&mut *user, &mut *password] {
        *key = key.take().filter(|text| !text.is_empty());
    }
    if user.is_none() && password.is_none() {
        (*user, *password) = (find("MINIO_ROOT_USER"), find("MINIO_ROOT_PASSWORD"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: keys are taken as a pair, and an empty setting is none. Method: ours and MinIO's in each mixture.
    #[test]
    fn keys_are_a_pair() {
        let none = (None, None);
        let (theirs, empty) = ((Some("minio"), Some("of-minio")), (Some(""), Some("")));
        for (ours, expected) in [
            ((Some("a"), Some("b")), (Some("a"), Some("b"))),
            ((Some("a"), Some("")), (Some("a"), None)),
            (empty, theirs),
            (none, theirs),
        ] {
            let mut endpoint = String::new();
            let (mut user, mut password) = (ours.0.map(str::to_owned), ours.1.map(str::to_owned));
            settle(&mut endpoint, (&mut user, &mut password), |name| {
                let value = if name.ends_with("USER") { theirs.0 } else { theirs.1 };
                value.map(str::to_owned)
            });
            assert_eq!((user.as_deref(), password.as_deref()), expected);
            assert_eq!(endpoint, ENDPOINT);
        }
    }
}
