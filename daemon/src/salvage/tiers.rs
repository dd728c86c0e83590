//! Reads the bodies in tiers for a salvage: from local copies, or from the tiers' servers.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io, iter,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_engine_api::remote_body::RemoteBody;
use holdfast_node::failure::FatalError;
use holdfast_salvage::{DocumentCopies, RemotePieces, SalvageTiers, TierFile};
use holdfast_services::{ClusterSecrets, NodeSecret, users::SEALING_KEY};
use holdfast_tiers::{
    TIERS_DOCUMENT, TierBucket, TierRecord,
    format::{BLOCK_BYTES, BlockReader, Label, RemoteId, framed_bytes, label_bytes, read_label},
    read_tiers, remote_key,
};
use tokio::runtime::Runtime;

use crate::{
    config::{Config, cli::SalvageArgs},
    system::clock_and_random::SystemClock,
};

/// The name of a tier's directory in its prefix begins with this.
const ROOT_PREFIX: &str = "holdfast-";

/// The last bytes of a remote object that have its footer.
const FOOTER_BYTES_MAX: u64 = 64;

/// The sources that the operator has named. A copy is tried before the tier's server.
pub(super) struct TierSources<'a> {
    config: &'a Config,
    runtime: &'a Runtime,
    copies: &'a [PathBuf],
    may_fetch: bool,
    /// By tier ID, the connection or why there is none.
    servers: RefCell<BTreeMap<u64, Result<TierBucket, String>>>,
}

impl<'a> TierSources<'a> {
    /// `None` if no option names a source.
    pub(super) fn new(
        args: &'a SalvageArgs,
        config: &'a Config,
        runtime: &'a Runtime,
    ) -> Result<Option<Self>, FatalError> {
        for copy in &args.tier_copy {
            let cause = match roots_in(copy).next() {
                Some(Ok(_)) => continue,
                Some(Err(cause)) => cause,
                None => format!("{} is not the copy of a tier", copy.display()),
            };
            let fix = format!("name the directory that contains {ROOT_PREFIX}ID");
            return Err(FatalError::new(cause, fix));
        }
        let copies = &args.tier_copy[..];
        let may_fetch = args.fetch_tiers;
        let sources = Self { config, runtime, copies, may_fetch, servers: RefCell::default() };
        Ok((may_fetch || !copies.is_empty()).then_some(sources))
    }

    /// `kept` is the key that a node without a cluster secret stores on its drives.
    fn connect(&self, record: &TierRecord, kept: Option<&[u8]>) -> Result<TierBucket, String> {
        let config = self.config;
        let bytes_of = |secret: &Option<NodeSecret>| Some(secret.as_ref()?.0.as_bytes().to_vec());
        let secrets =
            ClusterSecrets { current: bytes_of(&config.secret), old: bytes_of(&config.old_secret) };
        let (key, _) = secrets
            .sealing_keys(kept)
            .and_then(|keys| record.open_secret(&keys))
            .ok_or("cannot decrypt its credentials; set HOLDFAST_CLUSTER_SECRET as on the nodes")?;
        let connector = config.connector().with_guard(config.outbound.clone());
        let clock = Arc::new(SystemClock::default());
        TierBucket::connect(connector, clock, record.id, &record.settings, &key)
    }

    fn fetch(&self, remote: &RemoteBody) -> Result<RemotePieces<'_>, String> {
        let unknown = "the drives have lost the tier's address; use --tier-copy";
        let tier = self.servers.borrow().get(&remote.tier_id).cloned().ok_or(unknown)??;
        let key = remote_key("", remote);
        let failed = move |error| format!("cannot fetch {key}: {error}");
        let opened = self.runtime.block_on(tier.open(remote, 0..remote.stored_bytes));
        let mut pieces = opened.map_err(&failed)?;
        let next = move || Some(self.runtime.block_on(pieces.next())?.map_err(&failed));
        Ok(Box::new(iter::from_fn(next)))
    }
}

impl SalvageTiers for TierSources<'_> {
    fn prepare(&self, read_document: DocumentCopies<'_>) {
        if !self.may_fetch {
            return;
        }
        let kept = read_document(SEALING_KEY).into_iter().next();
        let mut servers = self.servers.borrow_mut();
        for record in read_document(TIERS_DOCUMENT).iter().flat_map(|it| read_tiers(it)).flatten() {
            servers.entry(record.id).or_insert_with(|| self.connect(&record, kept.as_deref()));
        }
    }

    fn open(&self, remote: &RemoteBody) -> Result<RemotePieces<'_>, String> {
        let key = remote_key("", remote);
        match self.copies.iter().map(|copy| copy.join(&key)).find(|path| path.exists()) {
            Some(path) => read_file(path, remote),
            None if self.may_fetch => self.fetch(remote),
            None => Err(format!("no --tier-copy has {key}")),
        }
    }

    fn files(&self) -> Box<dyn Iterator<Item = Result<TierFile, String>> + '_> {
        let roots = self.copies.iter().flat_map(|copy| roots_in(copy));
        let data = roots.map(|root| root.map(|root| root.join("data")));
        // A tier that was never used has no such directory.
        let data =
            data.filter(|path| !matches!(path, Ok(path) if matches!(path.try_exists(), Ok(false))));
        Box::new(data.flat_map(entries_in).flat_map(entries_in).filter_map(|path| {
            path.and_then(|path| describe(&path).map_err(|error| unreadable(&path, &error)))
                .transpose()
        }))
    }
}

/// The directories of the tiers in a copy.
fn roots_in(copy: &Path) -> impl Iterator<Item = Result<PathBuf, String>> + use<> {
    let is_root = |path: &PathBuf| {
        let id = path.file_name().and_then(|name| name.to_str()?.strip_prefix(ROOT_PREFIX));
        id.is_some_and(|id| u64::from_str_radix(id, 16).is_ok())
    };
    entries_in(Ok(copy.to_owned())).filter(move |path| path.as_ref().map_or(true, is_root))
}

/// The paths in a directory, one at a time (INV-SALVAGE-3).
fn entries_in(
    directory: Result<PathBuf, String>,
) -> Box<dyn Iterator<Item = Result<PathBuf, String>>> {
    let opened = directory.and_then(|path| match fs::read_dir(&path) {
        Ok(entries) => Ok((path, entries)),
        Err(error) => Err(unreadable(&path, &error)),
    });
    match opened {
        Ok((path, entries)) => Box::new(entries.map(move |entry| {
            entry.map(|entry| entry.path()).map_err(|error| unreadable(&path, &error))
        })),
        Err(why) => Box::new(iter::once(Err(why))),
    }
}

/// Reads the label of a remote object. `None` for any other file.
fn describe(path: &Path) -> io::Result<Option<TierFile>> {
    let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".data"));
    let Some(id) = name.and_then(RemoteId::parse) else { return Ok(None) };
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    let read_tail = |bytes: u64| {
        let mut tail = vec![0; bytes.min(size) as usize];
        file.read_exact_at(&mut tail, size - bytes.min(size)).map(|()| tail)
    };
    let corrupt = || io::Error::other("the label with its bucket and key is corrupt");
    let bytes = label_bytes(&read_tail(FOOTER_BYTES_MAX)?).ok_or_else(corrupt)?;
    let label = read_label(&read_tail(bytes as u64)?, id).ok_or_else(corrupt)?;
    let Label { name, bucket_id, meta, .. } = label;
    let remote = *meta.remote.clone().ok_or_else(corrupt)?;
    Ok(Some(TierFile { name, bucket_id, meta, remote }))
}

fn read_file(path: PathBuf, remote: &RemoteBody) -> Result<RemotePieces<'static>, String> {
    let file = File::open(&path).map_err(|error| unreadable(&path, &error))?;
    let mut blocks = BlockReader::new(remote, 0..remote.stored_bytes);
    let next = move || {
        let block = (!blocks.is_done()).then(|| read_block(&file, &mut blocks))?;
        Some(block.map_err(|error| unreadable(&path, &error)))
    };
    Ok(Box::new(iter::from_fn(next)))
}

fn read_block(file: &File, blocks: &mut BlockReader) -> io::Result<Bytes> {
    let left = blocks.restart();
    let mut framed = vec![0; framed_bytes(BLOCK_BYTES).min(left.end - left.start) as usize];
    file.read_exact_at(&mut framed, left.start)?;
    let pieces = blocks.push(&mut framed.into()).map_err(io::Error::other)?;
    Ok(pieces.expect("the whole block was pushed").concat().into())
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}
