//! The CPU time of a plain TCP copy over loopback. It is measured right after a run, so that the
//! servers' cost can be compared across machines and their loads.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
};

use super::threads::ThreadUsage;

/// The size of each read and write: that of a chunk between nodes.
const PIECE_BYTES: usize = 256 << 10;

const PIECES: usize = 1024;

/// CPU seconds that sender and receiver take together for one GB.
pub(super) fn cpu_seconds_per_gb() -> io::Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiver, _) = listener.accept()?;
    let sending = std::thread::spawn(move || cpu_nanos_of(|piece| sender.write_all(piece)));
    let received = cpu_nanos_of(|piece| receiver.read_exact(piece))?;
    let sent = sending.join().map_err(|_| io::Error::other("the sender panicked"))??;
    Ok((sent + received) as f64 / (PIECES * PIECE_BYTES) as f64)
}

/// The CPU time of this thread for moving all pieces.
fn cpu_nanos_of(mut transfer: impl FnMut(&mut [u8]) -> io::Result<()>) -> io::Result<u64> {
    let used = || {
        let usage = ThreadUsage::read("/proc/thread-self").map(|usage| usage.cpu_nanos);
        usage.ok_or_else(|| io::Error::other("the kernel does not report CPU time by thread"))
    };
    let mut piece = vec![1; PIECE_BYTES];
    let before = used()?;
    (0..PIECES).try_for_each(|_| transfer(&mut piece))?;
    Ok(used()? - before)
}
