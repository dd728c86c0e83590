//! Repositories, revisions and paths, and the keys that they are stored under.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Hugging Face's limit for the name of an organization or a repository.
const NAME_BYTES_MAX: usize = 96;

/// The limit on a file's path. The file's key then fits in 1,024 bytes, even if the organization,
/// repository and revision have the longest names.
const PATH_BYTES_MAX: usize = 720;

/// Stands for the organization in the keys of repositories that have none, such as `gpt2`.
const NO_ORGANIZATION: &str = "_";

/// The directory of the objects that are named by their content. As a revision in a catalog or a
/// removal, it stands for those that no commit uses.
pub const FILES: &str = ".files";

pub(crate) const COMMITS: &str = ".commits";
pub(crate) const LOCAL: &str = ".local";
pub(crate) const PIECES: &str = ".fetch";
pub(crate) const TAGS: &str = ".refs";

/// What a repository holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepoKind {
    /// A model.
    Model,
    /// A dataset.
    Dataset,
    /// Compiled code for the `kernels` library.
    Kernel,
}

impl RepoKind {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Model, Self::Dataset, Self::Kernel];

    /// Takes `datasets/` or `kernels/` off the start of a name.
    #[must_use]
    pub fn split_name(text: &str) -> (Self, &str) {
        let split =
            text.split_once('/').and_then(|(kind, id)| Some((Self::from_plural(kind)?, id)));
        split.filter(|(kind, _)| *kind != Self::Model).unwrap_or((Self::Model, text))
    }

    /// Its name in keys and in the API's paths.
    #[must_use]
    pub const fn plural(self) -> &'static str {
        match self {
            Self::Model => "models",
            Self::Dataset => "datasets",
            Self::Kernel => "kernels",
        }
    }

    /// The inverse of [`Self::plural`].
    #[must_use]
    pub fn from_plural(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.plural() == text)
    }
}

/// A repository with a valid name. It is displayed as `ORG/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Repository {
    /// What it holds.
    pub kind: RepoKind,
    organization: String,
    name: String,
}

impl Repository {
    /// Explains [`Self::parse`] to users.
    pub const RULE: &str = "expected ORG/NAME, datasets/ORG/NAME or kernels/ORG/NAME, made of \
                            letters, digits, '-', '_' and '.'";

    /// `None` unless `id` is a valid `ORG/NAME` or `NAME`.
    #[must_use]
    pub fn new(kind: RepoKind, id: &str) -> Option<Self> {
        let (organization, name) = id.split_once('/').unwrap_or((NO_ORGANIZATION, id));
        let is_valid = is_name(organization) && is_name(name);
        is_valid.then(|| Self { kind, organization: organization.into(), name: name.into() })
    }

    /// The inverse of [`Self::url_path`].
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (kind, id) = RepoKind::split_name(text);
        Self::new(kind, id)
    }

    /// The same name in lower case.
    #[must_use]
    pub fn to_lowercase(&self) -> Self {
        let organization = self.organization.to_ascii_lowercase();
        Self { kind: self.kind, organization, name: self.name.to_ascii_lowercase() }
    }

    /// The start of all its keys.
    #[must_use]
    pub fn prefix(&self) -> String {
        format!("{}/{}/{}/", self.kind.plural(), self.organization, self.name)
    }

    /// The key prefix of the files in `directory`. A commit's directory is named by its ID.
    #[must_use]
    pub fn files_prefix(&self, directory: &str) -> String {
        format!("{}{directory}/", self.prefix())
    }

    /// The key of the object that has a content, for all commits and paths of the repository.
    #[must_use]
    pub fn content_key(&self, hash: &str) -> String {
        self.files_prefix(FILES) + hash
    }

    /// The key whose presence makes the repository private.
    #[must_use]
    pub fn private_key(&self) -> String {
        self.prefix() + ".private"
    }

    /// The key of the object that has the new name of a moved repository.
    #[must_use]
    pub fn moved_key(&self) -> String {
        self.prefix() + ".moved"
    }

    /// The key of the object that has the old name of a repository until its move has ended.
    #[must_use]
    pub fn incoming_key(&self) -> String {
        self.prefix() + ".incoming"
    }

    /// The key of a commit's list of files.
    #[must_use]
    pub fn commit_key(&self, commit: &str) -> String {
        self.files_prefix(COMMITS) + commit
    }

    /// The key of a tag.
    #[must_use]
    pub fn tag_key(&self, tag: &str) -> String {
        self.files_prefix(TAGS) + tag
    }

    /// The key of the object that keeps a hash of a removed commit's paths and contents.
    #[must_use]
    pub fn removed_key(&self, commit: &str) -> String {
        self.files_prefix(".removed") + commit
    }

    /// The key of the object that makes this name an alias of another repository. The key does not
    /// depend on the name's letter case.
    #[must_use]
    pub fn alias_key(&self) -> String {
        self.to_lowercase().prefix() + ".alias"
    }

    /// The key whose presence allows nodes to fetch the repository's files from another hub.
    #[must_use]
    pub fn upstream_key(&self) -> String {
        self.prefix() + ".upstream"
    }

    /// The key whose presence shows that [`Self::upstream_key`] was deleted on purpose.
    #[must_use]
    pub fn local_key(&self) -> String {
        self.prefix() + LOCAL
    }

    /// Splits a key into its repository, the directory within that repository, and the remaining
    /// path.
    #[must_use]
    pub fn split_key(key: &str) -> Option<(Self, &str, &str)> {
        let mut parts = key.splitn(5, '/');
        let kind = RepoKind::from_plural(parts.next()?)?;
        let repository = Self::new(kind, &format!("{}/{}", parts.next()?, parts.next()?))?;
        Some((repository, parts.next()?, parts.next()?))
    }

    /// The key of the object that was written when a tag last left a commit.
    pub(crate) fn untagged_key(&self, commit: &str) -> String {
        self.files_prefix(".untagged") + commit
    }

    /// The key of an image of the registry. Its `path` is the commit, a slash and a name.
    #[must_use]
    pub fn image_key(&self, path: &str) -> String {
        self.files_prefix(".images") + path
    }

    /// The key of a writer's hold, or of a sweep's lock.
    #[must_use]
    pub fn lock_key(&self, name: &str) -> String {
        self.files_prefix(".locks") + name
    }

    /// Its path below a hub's URL in requests for files.
    #[must_use]
    pub fn url_path(&self) -> String {
        match self.kind {
            RepoKind::Model => self.to_string(),
            kind => format!("{}/{self}", kind.plural()),
        }
    }
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.organization.as_str() {
            NO_ORGANIZATION => f.write_str(&self.name),
            organization => write!(f, "{organization}/{}", self.name),
        }
    }
}

impl From<Repository> for String {
    fn from(repository: Repository) -> Self {
        // Models get the prefix of their kind too. Otherwise, a model of an organization called
        // `datasets` would be parsed as a dataset.
        format!("{}/{repository}", repository.kind.plural())
    }
}

impl TryFrom<String> for Repository {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let parse = |(kind, id)| Self::new(RepoKind::from_plural(kind)?, id);
        text.split_once('/').and_then(parse).ok_or("the repository's name is not valid")
    }
}

/// `ORG/NAME[@REVISION]`.
#[derive(Clone, Debug)]
pub struct RevisionTarget {
    /// The part before `@`.
    pub repository: Repository,
    /// A tag, a commit, a plain directory or [`FILES`].
    pub revision: Option<String>,
}

impl RevisionTarget {
    /// Parses a name as users type it.
    ///
    /// # Errors
    /// The rule that `text` breaks.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let split = text.split_once('@');
        let (name, revision) = split.map_or((text, None), |(name, it)| (name, Some(it)));
        if !revision.is_none_or(|it| is_revision(it) || it == FILES) {
            return Err("a revision is made of letters, digits, '-', '_', '.' and '/'");
        }
        // The hub serves `main` for HEAD, so a tag of that name could never be read.
        let revision = revision.map(|it| if it == "HEAD" { "main" } else { it }.to_owned());
        Ok(Self { repository: Repository::parse(name).ok_or(Repository::RULE)?, revision })
    }
}

/// Whether `text` is a commit ID.
#[must_use]
pub fn is_commit(text: &str) -> bool {
    is_hex(text, 40)
}

/// Whether `text` consists of this many hexadecimal digits in lower case.
#[must_use]
pub fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Whether `text` can name a commit, a tag or a directory.
#[must_use]
pub fn is_revision(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && text.split('/').all(is_name)
}

/// Explains [`is_tag`] to users.
pub const TAG_RULE: &str =
    "a tag is made of letters, digits, '-', '_', '.' and '/', and is not a commit ID or HEAD";

/// Whether clients could load a tag of this name.
#[must_use]
pub fn is_tag(text: &str) -> bool {
    is_revision(text) && !is_commit(text) && text != "HEAD"
}

/// Whether a new commit or a plain directory may have a file at `path`.
#[must_use]
pub fn is_file_path(path: &str) -> bool {
    is_inner_path(path) && !is_git_path(path)
}

/// Whether `path` has the element `.git`, in a spelling that any common file system accepts for it.
/// A download into a checkout would replace that checkout's settings or hooks with such a file.
#[must_use]
pub fn is_git_path(path: &str) -> bool {
    // HFS+ ignores these characters in names.
    let is_ignored = |it: char| {
        matches!(it, '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{206a}'..='\u{206f}')
            || it == '\u{feff}'
    };
    path.split('/').any(|part| {
        // Windows ignores a stream's name and trailing dots and spaces, and has short names.
        let name = part.split(':').next().unwrap_or(part).trim_end_matches(['.', ' ']);
        let letters = name.chars().filter(|it| !is_ignored(*it)).map(|it| it.to_ascii_lowercase());
        letters.eq(".git".chars()) || name.eq_ignore_ascii_case("git~1")
    })
}

/// Whether `path` stays inside its repository, both as a key and on a client's disk. A stored
/// commit may have any such path.
#[must_use]
pub fn is_inner_path(path: &str) -> bool {
    let has_drive_letter = matches!(path.as_bytes(), [b'a'..=b'z' | b'A'..=b'Z', b':', ..]);
    path.len() <= PATH_BYTES_MAX
        && !has_drive_letter
        && !path.contains(|character: char| character == '\\' || character.is_control())
        && path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && !text.starts_with('.')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}
