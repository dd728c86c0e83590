//! Reads secret keys and policies from files or the terminal, and parses expiry times.

use std::{
    fs,
    io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use holdfast_preflight::text::decode;
use holdfast_types::view::SecretText;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use super::commands::SecretSource;
use crate::client::ClientError;

/// Reads a secret key from the password file or the terminal. An empty result means that the node
/// generates one.
pub(super) fn secret(source: &SecretSource, name: &str) -> Result<SecretText, ClientError> {
    let text = match &source.password_file {
        Some(path) => text(path)?,
        None if io::stdin().is_terminal() => {
            prompt_for_secret(name).map_err(|error| unreadable(Path::new("terminal"), &error))?
        }
        // Without a terminal, do not wait for input that a script may never send.
        None => String::new(),
    };
    let line = text.lines().next().unwrap_or_default().trim_end_matches('\r');
    // Some clients would trim the spaces, and others would not.
    if line.trim() != line {
        return Err(ClientError::InvalidArguments(
            "the secret key begins or ends with a space; remove that space".to_owned(),
        ));
    }
    if line.is_empty() && source.password_file.is_some() {
        return Err(ClientError::InvalidArguments(
            "the first line of the --password-file is empty".to_owned(),
        ));
    }
    Ok(SecretText(line.to_owned()))
}

/// Prompts for a secret key, with the terminal's echo turned off.
fn prompt_for_secret(name: &str) -> io::Result<String> {
    eprint!("secret key for {name} (leave empty to generate one): ");
    io::stderr().flush()?;
    let stdin = io::stdin();
    let shown = tcgetattr(&stdin)?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&stdin, OptionalActions::Flush, &hidden)?;
    let mut line = String::new();
    let read = stdin.lock().read_line(&mut line);
    tcsetattr(&stdin, OptionalActions::Flush, &shown)?;
    eprintln!();
    read.map(|_| line)
}

/// The text of a file, or of the standard input for `-`.
pub(crate) fn text(path: &Path) -> Result<String, ClientError> {
    let read = if path == Path::new("-") {
        let mut bytes = Vec::new();
        io::stdin().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(path)
    };
    read.and_then(|bytes| decode(&bytes)).map_err(|error| unreadable(path, &error))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> ClientError {
    ClientError::InvalidArguments(format!("cannot read {}: {error}", path.display()))
}

/// The current time, in seconds since 1970.
pub(super) fn now() -> u64 {
    since_1970(SystemTime::now()).unwrap_or_default()
}

fn since_1970(time: SystemTime) -> Option<u64> {
    time.duration_since(UNIX_EPOCH).ok().as_ref().map(Duration::as_secs)
}

/// Parses an expiry time into seconds since 1970. `90d` counts from now, and `2030-12-31` is the
/// start of that day in UTC.
pub(super) fn end(text: &str) -> Result<u64, ClientError> {
    let ends = match humantime::parse_duration(text) {
        Ok(after) => SystemTime::now().checked_add(after),
        Err(_) => {
            let day = if text.len() == 10 { format!("{text}T00:00:00Z") } else { text.to_owned() };
            humantime::parse_rfc3339_weak(&day).ok()
        }
    };
    let wrong = || {
        ClientError::InvalidArguments(format!(
            "{text} is not a duration or a date; use a value such as 90d, 12h or 2030-12-31"
        ))
    };
    ends.and_then(since_1970).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each way of writing an expiry gives the expected time, and other text is refused.
    #[test]
    fn times() {
        assert_eq!(end("2030-12-31").expect("a day"), 1_924_905_600);
        assert_eq!(end("2030-12-31T12:00:00Z").expect("a time"), 1_924_948_800);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
        let in_two_days = end("2d").expect("a duration") - now;
        assert!((172_800..172_900).contains(&in_two_days), "{in_two_days}");
        for wrong in ["", "soon", "2030-13-31", "31.12.2030"] {
            assert!(end(wrong).is_err(), "{wrong}");
        }
    }
}
