//! Explains to an operator why a handshake with a server failed.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Describes the error of a TLS connection to `url` in one line, with its fix. `authorities` is the
/// place where the operator should put CA certificates.
#[must_use]
pub fn explain(error: &io::Error, url: &str, authorities: &str) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => explain_tls(error, url, authorities),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            format!("{url} closed the connection during the TLS handshake")
        }
        None => error.to_string(),
    }
}

fn explain_tls(error: &Error, url: &str, authorities: &str) -> String {
    match error {
        Error::InvalidCertificate(why) => explain_certificate(why, url, authorities),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => format!(
            "{url} responds without TLS; set HOLDFAST_CERTS_DIR there, or use http:// if that is \
             intended"
        ),
        Error::NoApplicationProtocol
        | Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
            format!("{url} supports TLS but not HTTP/2; is it a Holdfast node?")
        }
        other => format!("TLS with {url} failed: {other}"),
    }
}

fn explain_certificate(why: &CertificateError, url: &str, authorities: &str) -> String {
    match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "the certificate of {url} is signed by an unknown CA; put that CA's certificate into \
             {authorities} or, if it is an intermediate CA, append it to the server's certificate \
             chain"
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            format!("the certificate of {url} has expired: renew it there")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            format!(
                "the certificate of {url} is not valid yet: compare the clocks of both machines"
            )
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!(
                "the certificate of {url} is not valid for that host; reissue it with the host \
                 among its subject alternative names"
            )
        }
        _ if crate::self_signed::is_marked_as_ca(why) => format!(
            "the certificate of {url} is a CA certificate (CA:TRUE); issue a server certificate \
             or, unless it is a node of this cluster, put this one into {authorities}"
        ),
        other => format!("the certificate of {url} is not accepted: {other}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rustls errors that an operator can fix are explained with their fix.
    #[test]
    fn failures_say_what_to_do() {
        let of = |error: Error| {
            let io = io::Error::new(io::ErrorKind::InvalidData, error);
            explain(&io, "https://n:1", "C/CAs")
        };
        let certificate = |why| of(Error::InvalidCertificate(why));
        assert!(certificate(CertificateError::UnknownIssuer).contains("C/CAs"));
        assert!(certificate(CertificateError::Expired).contains("expired"));
        assert!(certificate(CertificateError::NotValidForName).contains("subject alternative"));
        let plain = of(Error::InvalidMessage(InvalidMessage::InvalidContentType));
        assert!(plain.contains("without TLS") && plain.contains("https://n:1"), "{plain}");
        let eof = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert!(explain(&eof, "https://n:1", "").contains("handshake"));
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert_eq!(explain(&refused, "https://n:1", ""), "connection refused");
    }
}
