//! Finds problems of certificates that a node can serve but that clients reject, now or soon.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;

use crate::{TlsError, x509::CertificateFields};

/// A certificate is reported when it has less time left than this.
const EXPIRES_SOON_SECONDS: u64 = 14 * 86_400;

/// The CA certificates that a node knows.
pub(crate) struct KnownIssuers {
    /// Those in `CAs/`, with their files.
    pub(crate) own: Vec<(PathBuf, CertificateFields)>,
    /// Those of the operating system.
    pub(crate) system: Vec<CertificateFields>,
}

/// The findings about a certificates directory.
#[derive(Default)]
pub(crate) struct CertificateReview {
    /// For each file, the earliest expiry time of its certificates in use, in seconds since 1970.
    pub(crate) expiries: BTreeMap<PathBuf, u64>,
    /// Problems that do not depend on the time.
    flaws: Vec<String>,
}

/// The fields of those certificates that can be parsed.
pub(crate) fn fields_of(certificates: &[CertificateDer<'_>]) -> Vec<CertificateFields> {
    certificates.iter().filter_map(|der| CertificateFields::parse(der)).collect()
}

impl CertificateReview {
    /// Reviews the chain that is served from `path`, with the server's certificate first.
    pub(crate) fn add(&mut self, path: &Path, chain: &[CertificateFields], known: &KnownIssuers) {
        let used = issuing_path(chain);
        let (Some(leaf), Some(top)) = (used.first(), used.last()) else { return };
        for certificate in &used {
            self.note_expiry(path, certificate);
        }
        // While a CA is being renewed, its old and new certificates are both there.
        let issuers = known.own.iter().filter(|(_, ca)| ca.subject == top.issuer);
        let issuer = issuers.max_by_key(|(_, ca)| ca.expires_at);
        if let Some((file, ca)) = issuer {
            self.note_expiry(file, ca);
        }
        if !leaf.has_alt_names {
            let error = TlsError::NoAltNames { path: path.to_owned() };
            self.flaws.push(format!("{error}; {}", error.cure()));
        }
        if lacks_issuer(&used, known) {
            self.flaws.push(format!(
                "the certificate chain in {} is incomplete: its issuer {:?} is not a known root \
                 CA; append the intermediate certificates to that file or, if the issuer is your \
                 root CA, put its certificate into CAs/",
                path.display(),
                top.issuer_name()
            ));
        }
    }

    fn note_expiry(&mut self, path: &Path, certificate: &CertificateFields) {
        let first = self.expiries.entry(path.to_owned()).or_insert(u64::MAX);
        *first = certificate.expires_at.min(*first);
    }

    /// All problems at `now` (seconds since 1970), each with its fix.
    pub(crate) fn warnings(&self, now: u64) -> Vec<String> {
        let soon = self.expiries.iter().filter(|(_, at)| **at < now + EXPIRES_SOON_SECONDS);
        let soon = soon.map(|(path, at)| {
            let state =
                if *at < now { "expired" } else { "is near its end of validity and expires" };
            format!("a certificate in {} {state} on {}; renew it", path.display(), show_time(*at))
        });
        soon.chain(self.flaws.iter().cloned()).collect()
    }
}

/// The first certificate, its issuer, that one's issuer and so on, as far as the chain has them.
fn issuing_path(chain: &[CertificateFields]) -> Vec<&CertificateFields> {
    let path = std::iter::successors(chain.first(), |last| {
        let issuers = chain.iter().filter(|other| other.subject == last.issuer);
        issuers.max_by_key(|other| other.expires_at).filter(|_| !last.is_self_signed())
    });
    // CAs that sign each other form a cycle.
    path.take(chain.len()).collect()
}

/// Whether a client that trusts only root CAs lacks an intermediate certificate to verify `used`.
fn lacks_issuer(used: &[&CertificateFields], known: &KnownIssuers) -> bool {
    let all = || known.own.iter().map(|(_, ca)| ca).chain(&known.system);
    let is_anchored = |one: &&CertificateFields| {
        one.is_self_signed()
            || all().any(|ca| ca.subject == one.issuer && ca.is_self_signed())
            || all().any(|ca| ca.subject == one.subject)
    };
    // If `CAs/` has no certificates and the chain has an intermediate certificate, the unknown
    // issuer is most likely a private root CA, so the chain counts as complete.
    let has_private_root = known.own.is_empty() && used.len() > 1;
    !has_private_root && !used.iter().any(is_anchored)
}

fn show_time(seconds: u64) -> String {
    let at =
        i64::try_from(seconds).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
    at.map_or_else(String::new, |at| {
        format!("{} at {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    fn issued(subject: &str, issuer: &str, days: u64) -> CertificateFields {
        CertificateFields {
            issuer: issuer.into(),
            subject: subject.into(),
            expires_at: days * DAY,
            has_alt_names: true,
        }
    }

    /// The warnings on day 10.
    fn review(chain: &[&CertificateFields], own: &[&CertificateFields]) -> String {
        let own = own.iter().map(|ca| (PathBuf::from("ca.crt"), (*ca).clone())).collect();
        let known = KnownIssuers { own, system: vec![issued("public", "public", 99)] };
        let chain: Vec<_> = chain.iter().copied().cloned().collect();
        let mut review = CertificateReview::default();
        review.add(Path::new("public.crt"), &chain, &known);
        review.warnings(10 * DAY).join("\n")
    }

    #[test]
    fn missing_intermediate_is_reported() {
        let root = issued("root", "root", 99);
        let middle = issued("middle", "root", 99);
        let leaf = issued("node", "middle", 99);
        for own in [&[][..], &[&root], &[&root, &middle]] {
            assert!(review(&[&leaf], own).contains("is incomplete"), "{own:?}");
            assert_eq!(review(&[&leaf, &middle], own), "");
        }
        assert_eq!(review(&[&leaf, &middle], &[&middle]), "");
        assert_eq!(review(&[&issued("node", "public", 99)], &[]), "");
        assert_eq!(review(&[&issued("node", "node", 99)], &[]), "");
    }

    #[test]
    fn every_certificate_in_use_can_expire() {
        let root = issued("root", "root", 99);
        let leaf = issued("node", "root", 99);
        let soon = review(&[&issued("node", "root", 23)], &[&root]);
        assert!(soon.contains("public.crt is near") && soon.contains("1970-01-24"), "{soon}");
        let chain = [&issued("node", "middle", 99), &issued("middle", "root", 9)];
        assert!(review(&chain, &[&root]).contains("public.crt expired on"));
        let old_root = issued("root", "root", 11);
        assert!(review(&[&leaf], &[&old_root]).contains("ca.crt is near"));
        assert_eq!(review(&[&leaf], &[&old_root, &root, &issued("other", "other", 1)]), "");
    }
}
