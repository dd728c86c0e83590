//! Parses the command line, including the forms that appear in units and Compose files for MinIO.

use std::{ffi::OsString, path::Path};

use clap::{Command, CommandFactory as _, FromArgMatches as _, error::ErrorKind};

use super::{
    cli::{Cli, DaemonCommand},
    minio,
    names::{EDIT_DISTANCE_MAX, edit_distance},
};

impl Cli {
    /// Parses the arguments of a process. As in MinIO's containers, `server` may be preceded by the
    /// word `minio` or by flags.
    ///
    /// # Errors
    /// The text that clap prints: the help, the version or a usage error.
    pub fn of(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut arguments: Vec<OsString> = arguments.into_iter().collect();
        let mut minio_flags = minio::remove_minio_flags(&mut arguments);
        if arguments.get(1..3).is_some_and(|two| two[0] == "minio" && two[1] == "server") {
            arguments.remove(1);
        }
        if let Some(command) = command_at(&arguments) {
            arguments[1..=command].rotate_right(1);
        }
        let cli = Self::from_arg_matches(&command_with_help().try_get_matches_from(arguments)?)?;
        if cli.command.is_none() {
            cli.server.volumes.first().map_or(Ok(()), |word| check_word(word))?;
        }
        minio_flags.extend(match &cli.command {
            None => cli.server.volumes.clone(),
            Some(DaemonCommand::Server(args)) => args.volumes.clone(),
            Some(_) => Vec::new(),
        });
        let common = cli.common();
        minio_flags.extend(common.address.clone());
        minio_flags.extend(common.console_address.clone());
        minio_flags.extend(common.certs_dir.iter().map(|dir| dir.display().to_string()));
        Ok(Self { minio_flags, ..cli })
    }
}

/// The definition of the command line, in which the long help of the program and of its roles
/// also lists their settings.
fn command_with_help() -> Command {
    let with_help = |command: Command, settings: String| {
        command.after_help("--help also lists the environment variables.").after_long_help(settings)
    };
    let with_settings = |command| with_help(command, holdfast_settings::help());
    with_settings(Cli::command())
        .max_term_width(holdfast_settings::HELP_COLUMNS)
        .mut_subcommand("server", with_settings)
        .mut_subcommand("gateway", with_settings)
        .mut_subcommand("cache", |command| with_help(command, holdfast_settings::cache_help()))
}

/// The index of `server` or `gateway`, if only the flags listed here precede it.
fn command_at(arguments: &[OsString]) -> Option<usize> {
    let mut at = 1;
    loop {
        let word = arguments.get(at)?.to_str()?;
        let flag = word.split_once('=').map_or(word, |(flag, _)| flag);
        at += match flag {
            "server" | "gateway" => return Some(at),
            "--allow-root-disk" => 1,
            "-S" | "--certs-dir" | "--address" | "--console-address" | "--domain" => {
                1 + usize::from(flag == word)
            }
            _ => return None,
        };
    }
}

/// Refuses a misspelt command, which would otherwise be taken for a drive directory.
fn check_word(word: &str) -> Result<(), clap::Error> {
    let is_meant = |command: &&&str| edit_distance(word, command) <= EDIT_DISTANCE_MAX;
    match ["server", "gateway", "salvage", "--version"].iter().find(is_meant) {
        Some(command) if word == *command || !Path::new(word).is_dir() => {
            let message =
                format!("{word} is not a command; use {command}, or ./{word} for a directory\n");
            Err(Cli::command().error(ErrorKind::InvalidSubcommand, message))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// MinIO's unit passes its variables as arguments too. The variables cause a warning only if
    /// they differ from the arguments.
    #[test]
    fn variables_repeated_on_the_command_line_cause_no_warning() {
        let notes = |options: &str, volumes: &str| {
            let line = "minio server --address=:9100 -S /certs http://n{1...4}/a http://n{5...8}/a";
            let cli = Cli::of(line.split(' ').map(OsString::from)).expect(line);
            let variables = [("MINIO_OPTS", options), ("MINIO_VOLUMES", volumes)];
            let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let is_open = |setting: &str| cli.leaves_open(setting);
            let read = |_: &str| Ok(String::new());
            let found = minio::Translated::of(variables.into(), &cli.minio_flags, is_open, read);
            found.expect("settings").notes
        };
        let same = notes("--address=:9100 -S /certs", "http://n{1...4}/a  http://n{5...8}/a");
        assert_eq!(same, [""; 0]);
        assert_eq!(notes("--address :9200", "/other").len(), 2);
    }

    /// The reference's `MINIO_OPTS` with AIStor's flags, as a shell expands it and without being on
    /// the command line. Only the flags without an effect cause a warning, and each only one.
    #[test]
    fn options_of_the_reference_warn_only_of_ignored_flags() {
        let options = "--console-address=\":9001\" --ftp=\"address=:8021\" --ftp=\"a=1-2\" \
                       --license /minio.license --object-naming=extended --api='S3'";
        for expanded in [options, &options.replacen('=', " ", 1), ""] {
            let line = format!("minio server {expanded} /data");
            let cli = Cli::of(line.split_whitespace().map(OsString::from)).expect(&line);
            let variables = [("MINIO_OPTS".to_owned(), options.to_owned())];
            let is_open = |setting: &str| cli.leaves_open(setting);
            let read = |_: &str| Err(std::io::ErrorKind::NotFound.into());
            let found = minio::Translated::of(variables.into(), &cli.minio_flags, is_open, read);
            let found = found.expect("settings");
            let console = cli.common().console_address.as_deref();
            assert_eq!(console.or(found.get("HOLDFAST_CONSOLE_ADDRESS")), Some(":9001"));
            let named = found.notes.iter().filter_map(|note| note.split([':', ' ']).next());
            assert_eq!(Vec::from_iter(named), ["--ftp", "--license", "--object-naming", "--api"]);
        }
    }

    /// The command lines of common Compose files, charts and units for MinIO are accepted, whatever
    /// the program is called.
    #[test]
    fn arguments_for_minio() {
        for line in [
            "holdfastd server /data --console-address :9001",
            "holdfastd server --console-address=:9001 /data",
            "minio server /data --address :9000 --console-address :9001",
            "/usr/bin/minio server -S /certs /data",
            "minio -S /certs server /data",
            "minio --certs-dir=/certs --quiet server /data",
            "minio --quiet server --json /data",
            "minio server -C /etc/minio --address :9000 /data",
            "docker-entrypoint.sh minio server /data",
            "holdfastd minio server --certs-dir /certs /data",
            "holdfastd --address :9000 --domain=a --allow-root-disk --certs-dir /certs server /data",
        ] {
            let cli = Cli::of(line.split(' ').map(OsString::from)).expect(line);
            let Some(DaemonCommand::Server(args)) = &cli.command else { panic!("{line}: {cli:?}") };
            assert_eq!(args.volumes, ["/data"], "{line}");
            assert_eq!(cli.common().certs_dir.is_some(), line.contains("/certs"), "{line}");
            let console = cli.common().console_address.as_deref();
            assert_eq!(console, line.contains(":9001").then_some(":9001"), "{line}");
            let theirs = ["--quiet", "--json", "-C"];
            for flag in theirs.into_iter().filter(|flag| line.contains(flag)) {
                assert!(cli.minio_flags.iter().any(|word| word.starts_with(flag)), "{line}");
            }
        }
        for line in [
            "holdfastd server --adress :9000 /data",
            "holdfastd sever /data",
            "holdfastd version",
            "holdfastd --allow-root-disk getaway /data",
            "holdfastd --allow-root-disk -- server /data",
        ] {
            assert!(Cli::of(line.split(' ').map(OsString::from)).is_err(), "{line}");
        }
    }
}
