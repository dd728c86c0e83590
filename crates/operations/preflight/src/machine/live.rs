//! The machine that this process runs on.

use std::{
    io::{ErrorKind, Read as _},
    net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _},
    os::unix::fs::MetadataExt as _,
    process::{Child, Command, ExitStatus, Stdio},
    thread::{self, JoinHandle},
    time::Duration,
};

use super::{FreeSpace, Known, LiveProbes, PortStatus, ProgramOutput};
use crate::text::first_line;

/// The time limit for connecting to a port. Within a data centre, a connection takes a millisecond,
/// and the limit also allows for one retransmission.
const CONTACT_TIME_MAX: Duration = Duration::from_secs(3);

/// The time limit for a program. It lets `smartctl` wait for a drive that is busy with a self-test.
/// A drive that takes longer is faulty.
const PROGRAM_TIME_MAX: Duration = Duration::from_secs(15);

/// How often to poll whether a program has exited.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The `PATH` for programs. The user's own `PATH` may lack some of these directories.
const PROGRAMS: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// This machine.
pub struct LocalProbes;

impl LiveProbes for LocalProbes {
    fn run(&self, command: &[&str]) -> Known<ProgramOutput> {
        let (program, arguments) = command.split_first().expect("a command has a name");
        let mut child = Command::new(program)
            .args(arguments)
            .env("PATH", PROGRAMS)
            .env("LC_ALL", "C")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|error| match error.kind() {
                ErrorKind::NotFound => format!("{program} is not installed"),
                _ => format!("cannot start {program}: {error}"),
            })?;
        let output = child.stdout.take().map(collect);
        let complaints = child.stderr.take().map(collect);
        let status = end_of(child)
            .ok_or_else(|| format!("{program} did not finish within {PROGRAM_TIME_MAX:?}"))?;
        let text = |reader: Option<JoinHandle<String>>| {
            reader.and_then(|reader| reader.join().ok()).unwrap_or_default()
        };
        let (output, complaint) = (text(output), first_line(&text(complaints)));
        let complaint = if complaint.is_empty() { status.to_string() } else { complaint };
        Ok(ProgramOutput { is_success: status.success(), output, complaint })
    }

    fn resolve(&self, host: &str) -> Known<Vec<IpAddr>> {
        let found = (host, 0).to_socket_addrs().map_err(|error| error.to_string())?;
        let mut addresses: Vec<IpAddr> = found.map(|address| address.ip()).collect();
        addresses.dedup();
        Ok(addresses)
    }

    fn contact(&self, address: SocketAddr) -> PortStatus {
        match TcpStream::connect_timeout(&address, CONTACT_TIME_MAX) {
            Ok(_) => PortStatus::Answers,
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => PortStatus::Refuses,
            Err(error) => PortStatus::Silent(error.to_string()),
        }
    }

    fn room(&self, directory: &str) -> Known<FreeSpace> {
        let strange = |error: std::io::Error| format!("cannot inspect {directory}: {error}");
        let owner = std::fs::metadata(directory).map_err(strange)?.uid();
        let found = rustix::fs::statvfs(directory).map_err(|error| strange(error.into()))?;
        Ok(FreeSpace {
            owner,
            bytes: found.f_blocks.saturating_mul(found.f_frsize),
            bytes_free: found.f_bavail.saturating_mul(found.f_frsize),
            inodes_free: found.f_favail,
        })
    }
}

/// Reads a program's output while it runs, because a full pipe would block the program.
fn collect(pipe: impl std::io::Read + Send + 'static) -> JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        // After an error, keep the output that was read so far.
        let _ = pipe.take(super::FILE_BYTES_MAX).read_to_end(&mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    })
}

/// Waits for a program's exit status. `None` if it had to be killed.
fn end_of(mut child: Child) -> Option<ExitStatus> {
    let mut waited = Duration::ZERO;
    loop {
        match child.try_wait() {
            Ok(Some(status)) => return Some(status),
            Ok(None) if waited < PROGRAM_TIME_MAX => {
                thread::sleep(LOOK_EVERY);
                waited += LOOK_EVERY;
            }
            _ => {
                // A program that waits for a hung disk does not end even when it is killed.
                let _ = child.kill();
                thread::spawn(move || child.wait());
                return None;
            }
        }
    }
}
