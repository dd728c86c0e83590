//! Writes the man pages and shell completions of `holdfastd` and `adminctl` into a directory, for
//! packages.
//!
//! This is a Cargo example, so that neither program includes code that only packaging needs.

use std::{fs, io, path::PathBuf};

use clap::CommandFactory as _;
use clap_complete::{Shell, generate_to};

/// The daemon's command line, included as source. That file needs only clap, whereas the daemon
/// takes minutes to build.
#[allow(dead_code, reason = "only the form of the command line is needed")]
#[path = "../../daemon/src/config/cli.rs"]
mod daemon;

fn main() -> io::Result<()> {
    let directory = std::env::args_os().nth(1).map(PathBuf::from);
    let directory = directory.ok_or_else(|| io::Error::other("name the folder to write to"))?;
    fs::create_dir_all(&directory)?;
    for command in [daemon::Cli::command(), holdfast_admin_cli::command()] {
        let mut command = command.disable_help_subcommand(true);
        let name = command.get_name().to_owned();
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            generate_to(shell, &mut command, &name, &directory)?;
        }
        // A page for each command, as `man adminctl-drive-replace`.
        clap_mangen::generate_to(command, &directory)?;
    }
    let page = directory.join("holdfastd.1");
    fs::write(&page, fs::read_to_string(&page)? + &holdfast_settings::man_section())
}
