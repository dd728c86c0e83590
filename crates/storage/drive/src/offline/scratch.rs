//! Temporary files for everything that grows with the number of objects (INV-SALVAGE-3).

use std::{
    io,
    os::unix::fs::FileExt,
    sync::{Arc, OnceLock},
};

/// The size of a temporary file's write buffer. A file that never exceeds this size stays in
/// memory, and is not created on disk.
const BUFFER_BYTES: usize = 32 << 10;

/// An open file that has no name.
pub type UnnamedFile = Box<dyn FileExt + Send + Sync>;

/// Creates temporary files, and remembers the first error in creating, writing or reading one.
///
/// After a failure, an [`OfflineDrive`](super::OfflineDrive) omits records. The caller must
/// therefore call [`Self::check`] before it acts on a result.
pub struct ScratchSpace {
    create: Box<dyn Fn() -> io::Result<UnnamedFile> + Send + Sync>,
    failure: OnceLock<io::Error>,
}

impl ScratchSpace {
    /// `create` returns a new, empty file for reading and writing.
    pub fn new(create: impl Fn() -> io::Result<UnnamedFile> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { create: Box::new(create), failure: OnceLock::new() })
    }

    /// Confirms that all results so far were complete.
    ///
    /// # Errors
    /// The first failure to create, write or read a temporary file.
    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |it| Err(io::Error::new(it.kind(), it.to_string())))
    }

    /// Runs `work`, unless something has failed before.
    pub(super) fn attempt<T>(&self, work: impl FnOnce() -> io::Result<T>) -> Option<T> {
        if self.failure.get().is_some() {
            return None;
        }
        work().map_err(|error| self.failure.set(error)).ok()
    }
}

/// Bytes that are appended and then read at any offset.
#[derive(Default)]
pub(super) struct ScratchBytes {
    file: Option<UnnamedFile>,
    written: u64,
    /// The bytes after the `written` ones.
    buffer: Vec<u8>,
}

impl ScratchBytes {
    pub const fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Appends a piece. A later read must not span two pieces.
    pub fn append(&mut self, space: &ScratchSpace, piece: &[u8]) -> io::Result<()> {
        if self.buffer.len() + piece.len() > BUFFER_BYTES {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert((space.create)()?),
            };
            file.write_all_at(&self.buffer, self.written)?;
            self.written = self.len();
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_BYTES);
        }
        self.buffer.extend_from_slice(piece);
        Ok(())
    }

    pub fn read(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        if let Some(file) = self.file.as_ref().filter(|_| offset < self.written) {
            let mut bytes = vec![0; length];
            return file.read_exact_at(&mut bytes, offset).map(|()| bytes);
        }
        let buffered = self.buffer.get((offset - self.written) as usize..);
        let bytes = buffered.and_then(|rest| rest.get(..length));
        bytes.map(<[u8]>::to_vec).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
