//! Asks the operator before a command with lasting effects.

use std::io::IsTerminal as _;

/// Prompts the operator, and returns whether they typed `yes`. Returns false without a terminal.
pub(crate) fn is_confirmed() -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    eprint!("Type yes to continue: ");
    let mut typed = String::new();
    std::io::stdin().read_line(&mut typed).is_ok() && typed.trim() == "yes"
}
