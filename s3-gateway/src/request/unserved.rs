//! The errors for unsupported S3 operations. Any alternative is named in the message, because most
//! clients show nothing else.

use s3s::S3Error;

use crate::error::{coded, not_implemented};

/// Substrings of operation names, each with the advice to append to the error.
const INSTEAD: &[(&str, &str)] =
    &[("SelectObjectContent", "download the object and query it on the client")];

/// The error for an operation that is not served.
pub(super) fn refused(operation: &str) -> S3Error {
    if operation == "GetObjectTorrent" {
        // S3 has dropped this operation too. Clients read the error as "the object has no torrent".
        return coded("NoSuchKey", http::StatusCode::NOT_FOUND, "torrents are not supported");
    }
    let mut error = not_implemented(operation);
    let known = INSTEAD.iter().find(|(part, _)| operation.contains(part));
    if let Some((_, instead)) = known {
        error.set_message(format!("{operation} is not implemented: {instead}"));
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_say_what_there_is_instead() {
        for (operation, message) in [
            (
                "SelectObjectContent",
                "SelectObjectContent is not implemented: download the object and query it on the \
                 client",
            ),
            ("WriteGetObjectResponse", "WriteGetObjectResponse is not implemented"),
        ] {
            let error = refused(operation);
            assert_eq!((error.message(), error.code().as_str()), (Some(message), "NotImplemented"));
        }
    }
}
