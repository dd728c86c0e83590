//! The settings with which an application connects.

use std::{
    fmt::Write as _,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use serde::Serialize;

#[derive(Serialize)]
pub(super) struct ConnectionSettings {
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) access_key: String,
    pub(super) secret_key: String,
    /// `None` if an edited policy names no single bucket.
    pub(super) bucket: Option<String>,
    pub(super) path_style: bool,
    pub(super) ca_file: Option<PathBuf>,
}

impl ConnectionSettings {
    /// Lines for a shell, systemd's `EnvironmentFile` and Docker's `--env-file`.
    pub(super) fn variables(&self) -> String {
        let mut lines = format!(
            "AWS_ENDPOINT_URL={}\nAWS_REGION={region}\nAWS_DEFAULT_REGION={region}\n\
             AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\n",
            self.endpoint,
            self.access_key,
            self.secret_key,
            region = self.region,
        );
        if let Some(file) = &self.ca_file {
            let _ = writeln!(lines, "AWS_CA_BUNDLE={}", file.display());
        }
        if let Some(bucket) = &self.bucket {
            let _ = writeln!(lines, "S3_BUCKET={bucket}");
        }
        format!("{lines}S3_FORCE_PATH_STYLE={}", self.path_style)
    }

    /// What must change if the application runs on another machine or in a container.
    pub(super) fn notes(&self) -> Vec<String> {
        let url = url::Url::parse(&self.endpoint).ok();
        let host = url.as_ref().and_then(url::Url::host_str).unwrap_or_default();
        let is_local = host == "localhost"
            || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        let local = is_local.then(|| {
            format!("on another machine or in a container, replace {host} with this machine's name")
        });
        let ca = self.ca_file.as_ref().map(|file| {
            format!("the application needs the CA certificate {}, or a copy", file.display())
        });
        local.into_iter().chain(ca).collect()
    }
}

/// The file with the CA of `endpoint`. `ca` is that file, or a node's certificates directory, whose
/// CA is known only if it has just one.
pub(super) fn find_ca_file(endpoint: &str, ca: Option<&Path>) -> Option<PathBuf> {
    let ca = std::path::absolute(ca.filter(|_| endpoint.starts_with("https:"))?).ok()?;
    if !ca.is_dir() {
        return Some(ca);
    }
    let files = fs::read_dir(ca.join("CAs")).ok()?.flatten().map(|entry| entry.path());
    let [file] = <[_; 1]>::try_from(Vec::from_iter(files.filter(|it| it.is_file()))).ok()?;
    Some(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificates_directory_gives_its_only_ca() {
        let certs = tempfile::tempdir().unwrap();
        let find = |endpoint| find_ca_file(endpoint, Some(certs.path()));
        assert_eq!(find("https://store"), None);
        let cas = certs.path().join("CAs");
        fs::create_dir(&cas).unwrap();
        fs::write(cas.join("ours.crt"), "").unwrap();
        assert_eq!(find("https://store"), Some(cas.join("ours.crt")));
        assert_eq!(find("http://store"), None);
        fs::write(cas.join("ldap.crt"), "").unwrap();
        assert_eq!(find("https://store"), None);
    }
}
