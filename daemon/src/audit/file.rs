//! Writes the audit log to a file, one line for each JSON document. Programs such as logrotate may
//! rename the file at any time. The next line then goes into a new file with the original name.

use std::{
    fs::{self, File, Metadata, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;

use super::delivery::{Receiver, Undelivered};

/// The mode of a new file, which is private because it contains object keys and client names. An
/// operator who wants another mode creates the file before the node does.
const PRIVATE: u32 = 0o600;

/// A receiver that appends to a file.
pub(super) struct LogFile {
    path: PathBuf,
    /// `None` after an error, so that the next delivery reopens the file.
    file: Option<File>,
}

impl LogFile {
    pub(super) fn open(path: &Path) -> Result<Self, FatalError> {
        let file = open(path).map_err(|error| {
            FatalError::new(
                format!("cannot open HOLDFAST_AUDIT_FILE: {}: {error}", path.display()),
                "choose a file in an existing directory that this process can write to",
            )
        })?;
        Ok(Self { path: path.to_owned(), file: Some(file) })
    }
}

#[dyn_async]
impl Receiver for LogFile {
    fn worker_name(&self) -> &'static str {
        "audit-file"
    }

    fn place(&self) -> String {
        self.path.display().to_string()
    }

    async fn deliver(&mut self, documents: &[Bytes]) -> Result<(), Undelivered> {
        let mut lines = Vec::with_capacity(documents.iter().map(|one| one.len() + 1).sum());
        for document in documents {
            lines.extend_from_slice(document);
            lines.push(b'\n');
        }
        let (path, file) = (self.path.clone(), self.file.take());
        let written = holdfast_blocking::spawn(move || append(&path, file, &lines)).await;
        let undelivered = |why: String| Undelivered { why, is_final: false };
        let written = written.map_err(|error| undelivered(error.to_string()))?;
        self.file = Some(written.map_err(|error| undelivered(error.to_string()))?);
        Ok(())
    }
}

/// Appends `lines` to the file that is at `path` now, and returns that file. If the write fails,
/// the file is truncated to its previous length where possible.
fn append(path: &Path, file: Option<File>, lines: &[u8]) -> io::Result<File> {
    let named = fs::metadata(path).ok().as_ref().map(identity);
    let is_named = |file: &File| file.metadata().is_ok_and(|own| Some(identity(&own)) == named);
    let mut file = match file.filter(is_named) {
        Some(file) => file,
        None => open(path)?,
    };
    let length = file.metadata()?.len();
    if let Err(error) = file.write_all(lines) {
        // Remove the part that was written, which the retry would duplicate.
        let _ = file.set_len(length);
        return Err(error);
    }
    Ok(file)
}

fn identity(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

/// Opens the file, and terminates its last line if a crash cut that line short.
fn open(path: &Path) -> io::Result<File> {
    let options = OpenOptions::new().append(true).create(true).mode(PRIVATE).clone();
    // A pipe or terminal cannot always be read.
    let readable = options.clone().read(true).open(path);
    end_last_line(readable.or_else(|_| options.open(path))?)
}

/// Appends a newline if the last line lacks one. Does nothing if the node cannot read the file.
fn end_last_line(mut file: File) -> io::Result<File> {
    let facts = file.metadata()?;
    let mut last = [b'\n'];
    if facts.is_file()
        && facts.len() > 0
        && file.read_exact_at(&mut last, facts.len() - 1).is_ok()
        && last != [b'\n']
    {
        file.write_all(b"\n")?;
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No line is lost or torn when the file is renamed or removed, or was cut off by a crash. Only
    /// the owner can read a new file.
    #[tokio::test]
    async fn lines_go_to_the_file_of_that_name() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().join("audit");
        let old = directory.path().join("audit.1");
        fs::write(&path, "cut o").expect("written");
        let mut log = LogFile::open(&path).expect("opened");
        let text = |path: &Path| fs::read_to_string(path).expect("it is there");
        let mut write = async |line: &'static str| {
            let written = log.deliver(&[line.into(), "more".into()]).await;
            assert!(written.is_ok(), "{line}");
        };
        write("1").await;
        fs::rename(&path, &old).expect("moved");
        write("2").await;
        assert_eq!((text(&old).as_str(), text(&path).as_str()), ("cut o\n1\nmore\n", "2\nmore\n"));
        assert_eq!(fs::metadata(&path).expect("new").mode() & 0o777, PRIVATE);
        fs::remove_file(&path).expect("removed");
        write("3").await;
        write("4").await;
        assert_eq!(text(&path), "3\nmore\n4\nmore\n");
    }

    /// A file that cannot be written is a fatal error at startup, and a temporary error later.
    #[tokio::test]
    async fn a_file_that_cannot_be_written() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().join("logs").join("audit");
        let failure = LogFile::open(&path).err().expect("no folder");
        assert!(failure.cause.contains("HOLDFAST_AUDIT_FILE") && failure.cause.contains("logs"));
        fs::create_dir(directory.path().join("logs")).expect("made");
        let mut log = LogFile::open(&path).expect("opened");
        fs::remove_dir_all(directory.path().join("logs")).expect("removed");
        let failed = log.deliver(&["1".into()]).await.expect_err("no folder");
        assert!(!failed.is_final, "{}", failed.why);
        fs::create_dir(directory.path().join("logs")).expect("made");
        assert!(log.deliver(&["1".into()]).await.is_ok());
        assert_eq!(fs::read_to_string(&path).expect("it is there"), "1\n");
    }

    #[test]
    fn a_file_that_cannot_be_read_is_still_appended_to() {
        let earlier = tempfile::NamedTempFile::new().unwrap();
        fs::write(&earlier, "one\n").unwrap();
        let write_only = OpenOptions::new().append(true).open(&earlier).unwrap();
        end_last_line(write_only).unwrap().write_all(b"two\n").unwrap();
        assert_eq!(fs::read_to_string(&earlier).unwrap(), "one\ntwo\n");
    }
}
