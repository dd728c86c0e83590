//! The secrets that a single node generates for itself, and warnings about key files that other
//! users can read. Only the owner can read a generated file.

use std::{
    collections::HashSet,
    fs::{self, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use holdfast_node::failure::FatalError;
use holdfast_services::NodeSecret;
use rustix::{fs::Mode, process::umask};

use crate::{
    config::{RootKeys, env_file, minio, settings_files::USUAL},
    system::clock_and_random::draw_secret,
};

/// Characters of a generated access key.
const USER_CHARS: usize = 16;
/// Characters of a generated password: 192 bits.
const PASSWORD_CHARS: usize = 32;
/// Characters of a generated cluster secret: 256 bits.
const SECRET_CHARS: usize = 43;

/// Reads the root credentials from `directory`, or generates them. Also returns whether they are
/// new.
///
/// # Errors
/// [`FatalError`] when the file cannot be read or written, or its credentials are invalid.
pub(crate) fn root_keys(directory: &Path) -> Result<(RootKeys, bool), FatalError> {
    let mut are_new = false;
    let draw = || {
        are_new = true;
        Ok(format!("{}\n{}\n", draw_user()?, draw_secret(PASSWORD_CHARS)?))
    };
    let text = kept(directory, "credentials", draw)?;
    let mut lines = text.lines().map(|line| Some(line).filter(|line| line.trim() == *line));
    match (lines.next().flatten(), lines.next().flatten()) {
        (Some(user), Some(password)) if !user.is_empty() && password.len() >= 8 => {
            Ok((RootKeys { user: user.to_owned(), password: password.to_owned() }, are_new))
        }
        _ => Err(FatalError::new(
            format!(
                "invalid credentials file {}: expected two lines without spaces around them",
                directory.join("credentials").display()
            ),
            "write the access key and the secret key into it, or remove it to generate new ones",
        )),
    }
}

/// Reads the cluster secret from `directory`, or generates and stores one.
///
/// # Errors
/// [`FatalError`] when the file cannot be read or written.
pub fn cluster_secret(directory: &Path) -> Result<NodeSecret, FatalError> {
    let text = kept(directory, "cluster-secret", || draw_secret(SECRET_CHARS))?;
    Ok(NodeSecret(text.trim().to_owned()))
}

/// Keeps `git add` from taking the secrets and the drives in `directory`. A failure does not stop
/// the node, because only the drives below that directory have to be writable.
pub(crate) fn hide_from_git(directory: &Path) {
    if let Err(error) = kept(directory, ".gitignore", || Ok("*\n".to_owned())) {
        tracing::debug!("{}", error.cause);
    }
}

/// Generates a cluster secret that lasts only as long as this process.
///
/// # Errors
/// [`FatalError`] when the kernel has no randomness.
pub(crate) fn ephemeral_secret() -> Result<NodeSecret, FatalError> {
    let drawn = draw_secret(SECRET_CHARS).map(NodeSecret);
    drawn.map_err(|error| {
        FatalError::new(
            format!("cannot generate a secret: {error}"),
            "check the system's random number source",
        )
    })
}

/// An access key of letters and digits, which needs no quoting anywhere.
fn draw_user() -> io::Result<String> {
    let drawn = draw_secret(4 * USER_CHARS)?;
    let letters = drawn.chars().filter(char::is_ascii_alphanumeric).take(USER_CHARS);
    Ok(letters.collect::<String>().to_uppercase())
}

/// Reads a file, or creates it with the text from `draw`. A new file is readable only by its owner,
/// and is durable before it is used.
fn kept(
    directory: &Path,
    name: &str,
    draw: impl FnOnce() -> io::Result<String>,
) -> Result<String, FatalError> {
    let path = directory.join(name);
    let read_or_make = || match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::DirBuilder::new().recursive(true).mode(0o750).create(directory)?;
            let text = draw()?;
            let temporary = directory.join(format!("{name}.tmp"));
            let mut file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o600)
                .open(&temporary)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            fs::File::open(directory)?.sync_all()?;
            Ok(text)
        }
        other => other,
    };
    read_or_make().map_err(|error| {
        FatalError::new(
            format!("cannot save {}: {error}", path.display()),
            "make the directory writable for this user, or start in another directory",
        )
    })
}

/// Makes all files that this process creates private to its user, whatever umask it inherited.
pub fn create_private() {
    umask(Mode::RWXG | Mode::RWXO);
}

/// Warns of files with keys that every user of the machine can read.
pub(crate) fn warn_of_readable_secrets(certs: Option<&Path>, data: &Path, named: &[PathBuf]) {
    let settings = std::env::var("MINIO_CONFIG_ENV_FILE").map(|path| minio::secret_path(&path));
    let settings = settings.into_iter().chain(USUAL.map(str::to_owned)).map(PathBuf::from);
    for file in open_files(certs, data, named, settings) {
        let file = file.display();
        if holdfast_node::system::container::is_pod() {
            tracing::warn!(
                "every user of this pod can read {file}: set `defaultMode: 0440` on its volume, \
                 and `fsGroup` in the pod's securityContext"
            );
        } else {
            tracing::warn!("every user of this machine can read {file}: run `chmod o= {file}`");
        }
    }
}

/// Returns the files with secrets that every user can read. It checks the private keys in `certs`,
/// the generated files in `data`, the `named` files, and those `settings` files that contain
/// secrets. Files from `named` and `settings` are skipped if they are below `/run`. Container
/// engines put secrets there that are world-readable only inside the container.
fn open_files(
    certs: Option<&Path>,
    data: &Path,
    named: &[PathBuf],
    settings: impl Iterator<Item = PathBuf>,
) -> Vec<PathBuf> {
    let made = ["credentials", "cluster-secret"].map(|name| data.join(name));
    let settings =
        settings.filter(|file| has_secrets(&fs::read_to_string(file).unwrap_or_default()));
    let named = named.iter().cloned().chain(settings).filter(|file| !file.starts_with("/run"));
    let keys = certs.into_iter().flat_map(private_keys);
    let mut open: Vec<PathBuf> =
        keys.chain(made).chain(named).filter(|file| is_open(file)).collect();
    let mut seen = HashSet::new();
    open.retain(|file| seen.insert(file.clone()));
    open
}

/// The possible paths of private keys: one in `certs`, and one in each subdirectory.
fn private_keys(certs: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(certs).into_iter().flatten().flatten();
    let mut directories: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    directories.push(certs.to_owned());
    directories.sort();
    directories.iter().map(|directory| directory.join("private.key")).collect()
}

/// Whether a settings file contains a secret itself, and not only the path of a file with one.
fn has_secrets(text: &str) -> bool {
    let is_secret = |name: &str| {
        ["PASSWORD", "SECRET", "TOKEN", "KMS_KEY"].iter().any(|word| name.contains(word))
            && !name.ends_with("_FILE")
    };
    env_file::of_minio(text).iter().any(|one| is_secret(&one.name) && !one.value.is_empty())
}

fn is_open(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|found| found.mode() & 0o007 != 0)
}

/// The startup banner, with the endpoint, the credentials and three commands to try. It includes
/// the secret key only if `shows_secret`, because journals store the output and other users can
/// read those journals.
#[must_use]
pub(crate) fn greeting(endpoint: &str, root: &RootKeys, file: &Path, shows_secret: bool) -> String {
    let (user, file) = (&root.user, file.display());
    let (secret, value) = match shows_secret {
        true => (format!("{}\n  (saved in {file})", root.password), root.password.clone()),
        false => (format!("the second line of {file}"), format!("$(sed -n 2p {file})")),
    };
    format!(
        "\nHoldfast serves S3 at {endpoint}\n\
         \n  access key  {user}\
         \n  secret key  {secret}\n\
         \n  export AWS_ACCESS_KEY_ID={user} AWS_SECRET_ACCESS_KEY={value} AWS_DEFAULT_REGION=us-east-1\
         \n  aws --endpoint-url {endpoint} s3 mb s3://first\
         \n  aws --endpoint-url {endpoint} s3 cp README.md s3://first/\n"
    )
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use super::*;

    /// Secrets are generated once, and only their owner can read them.
    #[test]
    fn keys_are_made_once_and_are_private() {
        let dir = tempfile::tempdir().expect("a folder");
        let directory = dir.path().join("data");
        let (keys, are_new) = root_keys(&directory).expect("made");
        assert!(are_new);
        assert_eq!(root_keys(&directory).expect("kept"), (keys.clone(), false));
        assert_eq!((keys.user.len(), keys.password.len()), (USER_CHARS, PASSWORD_CHARS));
        assert!(keys.user.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit()));
        let secret = cluster_secret(&directory).expect("made");
        assert_eq!(cluster_secret(&directory).expect("kept"), secret);
        assert_ne!(ephemeral_secret().expect("drawn"), secret);
        for name in ["credentials", "cluster-secret"] {
            let mode = fs::metadata(directory.join(name)).expect("there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
            assert!(!is_open(&directory.join(name)));
            fs::set_permissions(directory.join(name), Permissions::from_mode(0o644)).expect("set");
            assert!(is_open(&directory.join(name)));
        }
        fs::write(directory.join("credentials"), "only one line").expect("written");
        assert!(root_keys(&directory).is_err());
    }

    /// Every kind of file with keys is reported if all users can read it. A file that is named
    /// twice is reported once.
    #[test]
    fn files_with_keys_that_others_can_read_are_found() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = |name: &str, text: &str, mode| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            fs::write(&path, text).expect("written");
            fs::set_permissions(&path, Permissions::from_mode(mode)).expect("changed");
            path
        };
        let (key, open) = (file("private.key", "", 0o644), file("password", "", 0o604));
        let further = file("other.example/private.key", "", 0o644);
        file("third.example/private.key", "", 0o600);
        let named = [file("user", "", 0o640), open.clone(), dir.path().join("none")];
        file("credentials", "", 0o600);
        let password = "HOLDFAST_ROOT_USER=admin\nexport MINIO_ROOT_PASSWORD='sesame'\n";
        let settings = [
            file("default", password, 0o644),
            file("default", password, 0o644),
            file("private", password, 0o600),
            file(
                "harmless",
                "# PASSWORD=\nHOLDFAST_ROOT_PASSWORD_FILE=/x\nMINIO_SECRET_KEY=\n",
                0o644,
            ),
        ];
        let found = open_files(Some(dir.path()), dir.path(), &named, settings.clone().into_iter());
        assert_eq!(found, [key, further, open, settings[0].clone()]);
    }
}
