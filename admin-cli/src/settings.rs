//! Reads the settings of the node on this machine, which supply defaults for the command line.
//!
//! The environment takes precedence over the files of the service. Within each of these two
//! sources, the rules of `holdfastd` apply: `HOLDFAST_*` variables take precedence over `MINIO_*`
//! variables, and the user and the password must both come from variables with the same prefix.

use std::{
    collections::HashMap,
    fs, io,
    net::{IpAddr, ToSocketAddrs as _, UdpSocket},
    path::{Path, PathBuf},
};

use holdfast_preflight::env_file;
use holdfast_tls::Certs;

/// The endpoint of a node with default settings.
pub(crate) const ENDPOINT: &str = "http://127.0.0.1:9000";

/// The two files that `holdfast.service` reads.
pub(crate) const SERVICE_FILE: &str = "/etc/default/holdfast";
const MINIO_FILE: &str = "/etc/default/minio";

/// Where a node that was started without volumes keeps its generated credentials.
const GENERATED_CREDENTIALS: &str = "holdfast-data/credentials";

const VOLUMES: [&str; 2] = ["HOLDFAST_VOLUMES", "MINIO_VOLUMES"];
const CREDENTIALS: [[&[&str]; 2]; 2] = [
    [&["HOLDFAST_ROOT_USER"], &["HOLDFAST_ROOT_PASSWORD"]],
    [&["MINIO_ROOT_USER", "MINIO_ACCESS_KEY"], &["MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"]],
];

type Variables = HashMap<String, String>;
type ReadFile = Box<dyn Fn(&str) -> io::Result<String>>;

/// The variables of this process and of the service.
pub(crate) struct NodeSettings {
    /// The environment, then the service's files. Empty values are left out.
    layers: [Variables; 2],
    /// Why a file that exists could not be read.
    pub(crate) unreadable: Option<String>,
    read: ReadFile,
}

impl NodeSettings {
    /// Reads this machine's settings.
    pub(crate) fn load() -> Self {
        let environment = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Self::new(environment.collect(), Box::new(|path| fs::read_to_string(path)))
    }

    fn new(environment: Variables, read: ReadFile) -> Self {
        let mut unreadable = None;
        let mut text_of = |path: &str| {
            read(path).unwrap_or_else(|error| {
                if error.kind() != io::ErrorKind::NotFound {
                    unreadable.get_or_insert(format!("cannot read {path}: {error}"));
                }
                String::new()
            })
        };
        let mut service = variables(env_file::of_systemd(&text_of(SERVICE_FILE)));
        // MinIO's file is ignored once the service's own file names the drives.
        if service.get(VOLUMES[0]).is_none_or(|volumes| volumes.trim().is_empty()) {
            for (name, value) in variables(env_file::of_systemd(&text_of(MINIO_FILE))) {
                service.entry(name).or_insert(value);
            }
        }
        let layers = [environment, service].map(|mut layer| {
            if let Some(file) = layer.get("MINIO_CONFIG_ENV_FILE").filter(|it| !it.is_empty()) {
                let text = text_of(&secret_path(file));
                layer.extend(env_file::of_minio(&text).into_iter().map(|it| (it.name, it.value)));
            }
            layer.retain(|_, value| !value.trim().is_empty());
            layer
        });
        Self { layers, unreadable, read }
    }

    /// The volumes setting, unparsed.
    pub(crate) fn volumes(&self) -> Option<&str> {
        self.layers.iter().find_map(|layer| first(layer, &VOLUMES))
    }

    /// Fills in a missing user or password. If only one of the two was given, the other is taken
    /// from `HOLDFAST_ROOT_USER` or `HOLDFAST_ROOT_PASSWORD` in the environment, or from their
    /// `_FILE` forms. MinIO's variables and the service's files are not used in that case.
    pub(crate) fn complete_credentials(&self, given: [Option<String>; 2]) -> [Option<String>; 2] {
        let given = given.map(|key| key.filter(|key| !key.is_empty()));
        let pair = |layer, names: [&[&str]; 2]| names.map(|names| self.secret(layer, names));
        if given.iter().any(Option::is_some) {
            let [user, password] = given;
            let [own_user, own_password] = pair(&self.layers[0], CREDENTIALS[0]);
            return [user.or(own_user), password.or(own_password)];
        }
        let pairs = self.layers.iter().flat_map(|layer| CREDENTIALS.map(|it| pair(layer, it)));
        pairs.into_iter().find(|pair| pair.iter().any(Option::is_some)).unwrap_or_else(|| {
            let generated = (self.read)(GENERATED_CREDENTIALS).unwrap_or_default();
            [0, 1].map(|line| generated.lines().nth(line).map(str::to_owned))
        })
    }

    /// The node's certificates directory, if it serves TLS.
    pub(crate) fn certs_dir(&self) -> Option<PathBuf> {
        let names = ["HOLDFAST_CERTS_DIR", "MINIO_CERTS_DIR"];
        let dir = PathBuf::from(self.setting(names, &["--certs-dir", "-S"])?);
        // MinIO's settings often name a directory without certificates, which means no TLS.
        let certificate = (self.read)(&dir.join("public.crt").to_string_lossy());
        (!certificate.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)).then_some(dir)
    }

    /// The URL of this machine's node. `nodes` are the hosts and ports that the volumes name.
    pub(crate) fn endpoint(&self, nodes: &[(&str, u16)]) -> String {
        let address = self.setting(["HOLDFAST_ADDRESS", "MINIO_ADDRESS"], &["--address"]);
        let address = address.and_then(|address| address.rsplit_once(':'));
        let (host, port) = address.unwrap_or(("", "9000"));
        let host = host.trim_matches(['[', ']']);
        let is_any = host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
        let host = if is_any { "127.0.0.1" } else { host };
        let url = |scheme: &str, host: &str| match host.contains(':') {
            true => format!("{scheme}://[{host}]:{port}"),
            false => format!("{scheme}://{host}:{port}"),
        };
        let Some(dir) = self.certs_dir() else { return url("http", host) };
        // TLS needs a name of this machine that the certificate covers.
        let hostname = (self.read)("/proc/sys/kernel/hostname").unwrap_or_default();
        let domains = self.setting(["HOLDFAST_DOMAIN", "MINIO_DOMAIN"], &[]).unwrap_or_default();
        let peers = nodes.iter().filter(|(_, at)| at.to_string() == port).map(|(host, _)| *host);
        let names = peers.chain([host, "localhost", hostname.trim()]).chain(domains.split(','));
        url("https", local_name(&dir, names).unwrap_or(host))
    }

    /// Holdfast's variable, or else one of `flags` in `MINIO_OPTS`, or else MinIO's variable.
    fn setting(&self, [own, minio]: [&str; 2], flags: &[&str]) -> Option<&str> {
        self.layers.iter().find_map(|layer| {
            let options = first(layer, &["MINIO_OPTS"]).unwrap_or_default();
            let words = options.split([' ', '\t', '=', '"', '\'']).filter(|it| !it.is_empty());
            let flag = words.skip_while(|word| !flags.contains(word)).nth(1);
            first(layer, &[own]).or(flag).or(first(layer, &[minio]))
        })
    }

    /// The contents of the file that `NAME_FILE` names, or else the value of `NAME`.
    fn secret(&self, layer: &Variables, names: &[&str]) -> Option<String> {
        let from_file = |name: &&str| {
            let path = layer.get(&format!("{name}_FILE"))?;
            let path = if name.starts_with("MINIO_") { secret_path(path) } else { path.clone() };
            let text = (self.read)(&path).ok()?;
            Some(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
        };
        names.iter().find_map(from_file).or_else(|| first(layer, names).map(str::to_owned))
    }
}

/// The variables that systemd takes from a file: it ignores lines with `export`.
fn variables(lines: Vec<env_file::Assignment>) -> Variables {
    lines.into_iter().filter(|line| !line.is_exported).map(|line| (line.name, line.value)).collect()
}

fn first<'a>(layer: &'a Variables, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| layer.get(*name)).map(String::as_str)
}

/// The path of a file that a MinIO variable names. As in MinIO, a name without a directory refers
/// to a file in `/run/secrets`, where a container has its secrets.
fn secret_path(file: &str) -> String {
    if file.contains('/') { file.to_owned() } else { format!("/run/secrets/{file}") }
}

/// The first name that resolves to this machine and is covered by the certificate. The certificate
/// is not checked if this user cannot read the private key.
fn local_name<'a>(certs_dir: &Path, mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let certs = Certs::open(certs_dir).ok();
    let is_covered = |name: &str| certs.as_ref().is_none_or(|it| it.check_name(name).is_ok());
    names.find(|name| !name.is_empty() && is_covered(name) && is_local(name))
}

/// Whether `host` resolves to this machine, which is the case if its address can be bound.
fn is_local(host: &str) -> bool {
    (host, 0).to_socket_addrs().is_ok_and(|mut all| all.any(|it| UdpSocket::bind(it).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: &str = "HOLDFAST_VOLUMES='/d{1...4}'\nHOLDFAST_ROOT_USER=root\n\
                        HOLDFAST_ROOT_PASSWORD=\"a#b c\"\nexport HOLDFAST_ADDRESS=:1\n";
    const BLANK: &str = "HOLDFAST_VOLUMES=''\nHOLDFAST_ROOT_USER=''\nHOLDFAST_ROOT_PASSWORD=''\n";
    const MINIO: &str = "MINIO_VOLUMES=/m\nMINIO_ROOT_USER=old\nMINIO_ROOT_PASSWORD=older\n\
                         MINIO_OPTS='--address=\":9100\" -S /certs'\n";

    fn settings(environment: &[(&str, &str)], files: &[(&str, &str)]) -> NodeSettings {
        let owned = |pairs: &[(&str, &str)]| -> Variables {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let files = owned(files);
        let read = move |path: &str| files.get(path).cloned().ok_or(io::ErrorKind::NotFound.into());
        NodeSettings::new(owned(environment), Box::new(read))
    }

    fn credentials(settings: &NodeSettings, given: [Option<&str>; 2]) -> String {
        let found = settings.complete_credentials(given.map(|key| key.map(str::to_owned)));
        found.map(|key| key.unwrap_or("-".to_owned())).join(" ")
    }

    #[test]
    fn minio_file_counts_only_where_the_service_file_names_no_volumes() {
        let node = settings(&[], &[(SERVICE_FILE, OURS), (MINIO_FILE, MINIO)]);
        assert_eq!((node.volumes(), &*node.endpoint(&[])), (Some("/d{1...4}"), ENDPOINT));
        assert_eq!(credentials(&node, [None, None]), "root a#b c");
        let node = settings(&[], &[(SERVICE_FILE, BLANK), (MINIO_FILE, MINIO)]);
        assert_eq!((node.volumes(), &*node.endpoint(&[])), (Some("/m"), "http://127.0.0.1:9100"));
        assert_eq!(credentials(&node, [None, None]), "old older");
    }

    #[test]
    fn environment_takes_precedence_and_credentials_stay_a_pair() {
        let environment =
            [("MINIO_VOLUMES", "/e"), ("MINIO_ACCESS_KEY", "a"), ("MINIO_SECRET_KEY", "s")];
        let node = settings(&environment, &[(SERVICE_FILE, OURS)]);
        assert_eq!(node.volumes(), Some("/e"));
        for (given, expected) in [
            ([None, None], "a s"),
            ([Some(""), Some("")], "a s"),
            ([Some("alice"), Some("")], "alice -"),
            ([Some("alice"), Some("secret")], "alice secret"),
        ] {
            assert_eq!(credentials(&node, given), expected);
        }
    }

    #[test]
    fn credentials_are_read_from_files() {
        let files = [
            ("/key", "from a file\n"),
            ("/run/secrets/config.env", "export MINIO_ROOT_USER=u\nMINIO_ROOT_PASSWORD_FILE=/key"),
            (GENERATED_CREDENTIALS, "generated\nsecret\n"),
        ];
        let own = settings(&[("HOLDFAST_ROOT_PASSWORD_FILE", "/key")], &files);
        assert_eq!(credentials(&own, [Some("root"), None]), "root from a file");
        let minio = settings(&[("MINIO_CONFIG_ENV_FILE", "config.env")], &files);
        assert_eq!(credentials(&minio, [None, None]), "u from a file");
        assert_eq!(credentials(&settings(&[], &files), [None, None]), "generated secret");
        assert_eq!(credentials(&settings(&[], &[]), [None, None]), "- -");
    }

    #[test]
    fn endpoint_follows_the_listen_address() {
        for (address, endpoint) in [
            ("0.0.0.0:1", "http://127.0.0.1:1"),
            ("[::]:2", "http://127.0.0.1:2"),
            ("[::1]:3", "http://[::1]:3"),
            ("node:4", "http://node:4"),
        ] {
            assert_eq!(settings(&[("HOLDFAST_ADDRESS", address)], &[]).endpoint(&[]), endpoint);
        }
    }

    #[test]
    fn an_unreadable_file_is_reported() {
        let denied = Box::new(|_: &str| Err(io::ErrorKind::PermissionDenied.into()));
        let reason = NodeSettings::new(Variables::new(), denied).unreadable;
        assert!(reason.is_some_and(|reason| reason.contains(SERVICE_FILE)));
    }
}
