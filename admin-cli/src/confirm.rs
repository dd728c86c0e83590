//! Asks the operator before a command with lasting effects.

use std::io::IsTerminal as _;

use crate::client::ClientError;

/// Prints a command's effect, and fails unless `yes` is set or the operator confirms it.
pub(crate) fn confirm(effect: &str, yes: bool) -> Result<(), ClientError> {
    eprintln!("{effect}");
    if yes || is_confirmed() { Ok(()) } else { Err(ClientError::NotConfirmed) }
}

/// Prompts the operator, and returns whether they typed `yes`. Returns false without a terminal.
pub(crate) fn is_confirmed() -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    eprint!("Type yes to continue: ");
    let mut typed = String::new();
    std::io::stdin().read_line(&mut typed).is_ok() && typed.trim() == "yes"
}
