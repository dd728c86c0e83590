//! The settings of the web console.

use holdfast_node::failure::FatalError;
use holdfast_types::amount::parse_duration;

use super::{Listen, address, web_url::web_url};

/// The console's port on a node that is started without arguments, as in MinIO's examples.
const DEFAULT_PORT: u16 = 9001;

/// The S3 port of such a node.
const DEFAULT_S3_PORT: u16 = 9000;

/// The shortest lifetime of credentials that STS issues.
const SESSION_SECONDS_MIN: u64 = 900;

/// Values of `MINIO_BROWSER` and `MINIO_BROWSER_REDIRECT` that mean off.
const OFF: [&str; 5] = ["off", "false", "0", "f", "disabled"];

/// Where the console listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleAddress {
    /// There is no console.
    Off,
    /// The setting is invalid. The node still starts, because earlier releases ignored it.
    Invalid,
    /// The operator chose the address.
    Fixed(Listen),
    /// This address if it is free, and otherwise a port that the system chooses. Port 0 leaves the
    /// choice to the system at once.
    Preferred(Listen),
}

/// The console's address, URLs and session limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleSettings {
    /// Where it listens.
    pub address: ConsoleAddress,
    /// Its URL behind a proxy, with a slash at the end.
    pub url: Option<String>,
    /// Whether browsers that open the S3 port's root are redirected to the console.
    pub redirects: bool,
    /// The S3 URL for share links, without a slash at the end.
    pub public_url: Option<String>,
    /// The maximum length of a session, if the operator limits it.
    pub session_seconds: Option<u64>,
}

impl ConsoleSettings {
    /// Reads the settings. `flag` is `--console-address`, and `s3` is the S3 listener's address.
    pub(super) fn read<'a>(
        flag: Option<&str>,
        env: impl Fn(&str) -> Option<&'a str>,
        s3: Listen,
        has_default_volumes: bool,
    ) -> Result<Self, FatalError> {
        let is_off = |name: &str| {
            env(name).is_some_and(|word| OFF.iter().any(|off| word.eq_ignore_ascii_case(off)))
        };
        let address = match flag.or(env("HOLDFAST_CONSOLE_ADDRESS")) {
            _ if is_off("MINIO_BROWSER") => ConsoleAddress::Off,
            Some("off") => ConsoleAddress::Off,
            Some(text) if !text.is_empty() => {
                parse_address(text, s3).unwrap_or(ConsoleAddress::Invalid)
            }
            // Only a node with the default volumes and S3 port tries port 9001. Otherwise, that
            // port may belong to another node on this machine that has not started yet.
            _ if has_default_volumes && s3.port == DEFAULT_S3_PORT => {
                ConsoleAddress::Preferred(Listen { port: DEFAULT_PORT, ..s3 })
            }
            _ => ConsoleAddress::Preferred(Listen { port: 0, ..s3 }),
        };
        let session = env("HOLDFAST_CONSOLE_SESSION_DURATION");
        Ok(Self {
            address,
            url: env("HOLDFAST_CONSOLE_URL").map(parse_console_url).transpose()?,
            redirects: !is_off("MINIO_BROWSER_REDIRECT"),
            public_url: env("HOLDFAST_PUBLIC_URL").map(parse_public_url).transpose()?,
            session_seconds: session.map(parse_session_seconds).transpose()?,
        })
    }

    /// The settings by their variable names.
    pub(super) fn redacted(&self) -> [(&'static str, Option<String>); 4] {
        let address = match self.address {
            ConsoleAddress::Off | ConsoleAddress::Invalid => Some("off".to_owned()),
            ConsoleAddress::Fixed(listen) => Some(listen.to_string()),
            ConsoleAddress::Preferred(_) => None,
        };
        [
            ("HOLDFAST_CONSOLE_ADDRESS", address),
            ("HOLDFAST_CONSOLE_URL", self.url.clone()),
            ("HOLDFAST_PUBLIC_URL", self.public_url.clone()),
            ("HOLDFAST_CONSOLE_SESSION_DURATION", self.session_seconds.map(|it| format!("{it}s"))),
        ]
    }
}

fn parse_address(text: &str, s3: Listen) -> Option<ConsoleAddress> {
    if let Some(host) = text.strip_suffix(":0") {
        let any_port = address::parse(&format!("{host}:{DEFAULT_PORT}")).ok()?;
        return Some(ConsoleAddress::Preferred(Listen { port: 0, ..any_port }));
    }
    let listen = address::parse(text).ok()?;
    let shares_ip = listen.ip == s3.ip || listen.ip.is_none() || s3.ip.is_none();
    (listen.port != s3.port || !shares_ip).then_some(ConsoleAddress::Fixed(listen))
}

/// Describes the form that `setting` requires, if `text` does not have that form. `setting` is the
/// name without `HOLDFAST_`.
pub(super) fn missing_form(setting: &str, text: &str) -> Option<&'static str> {
    match setting {
        "CONSOLE_URL" => parse_console_url(text).err().map(|_| "an http:// or https:// URL"),
        "PUBLIC_URL" => {
            parse_public_url(text).err().map(|_| "an http:// or https:// URL without a path")
        }
        "CONSOLE_SESSION_DURATION" => {
            parse_session_seconds(text).err().map(|_| "a duration of at least 15m")
        }
        _ => None,
    }
}

fn parse_session_seconds(text: &str) -> Result<u64, FatalError> {
    let seconds = parse_duration(text.trim()).map(|duration| duration.as_secs());
    seconds.filter(|seconds| *seconds >= SESSION_SECONDS_MIN).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_CONSOLE_SESSION_DURATION is {text}"),
            "use a duration of at least 15m, such as 8h",
        )
    })
}

fn parse_console_url(text: &str) -> Result<String, FatalError> {
    if web_url(text).is_some_and(|url| url.query().is_none()) {
        return Ok(format!("{}/", text.trim_end_matches('/')));
    }
    Err(FatalError::new(
        "invalid settings: HOLDFAST_CONSOLE_URL is not an http:// or https:// URL",
        "write the URL at which browsers reach the console, as in https://example.com/console/",
    ))
}

fn parse_public_url(text: &str) -> Result<String, FatalError> {
    // Signatures cover the path, so S3 cannot be below a prefix.
    if web_url(text).is_some_and(|url| url.path() == "/" && url.query().is_none()) {
        return Ok(text.trim_end_matches('/').to_owned());
    }
    Err(FatalError::new(
        "invalid settings: HOLDFAST_PUBLIC_URL is not an http:// or https:// URL without a path",
        "write the URL at which clients reach S3, as in https://s3.example.com",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn port(port: u16) -> Listen {
        Listen { ip: None, port }
    }

    fn read(flag: Option<&str>, env: &[(&str, &str)]) -> Result<ConsoleSettings, FatalError> {
        let env = |name: &str| env.iter().find(|(set, _)| *set == name).map(|(_, value)| *value);
        ConsoleSettings::read(flag, env, port(9000), false)
    }

    #[test]
    fn only_a_node_without_arguments_prefers_port_9001() {
        for (s3, defaults, console) in [(9000, true, 9001), (9000, false, 0), (9002, true, 0)] {
            let settings = ConsoleSettings::read(None, |_| None, port(s3), defaults);
            assert_eq!(settings.expect("valid").address, ConsoleAddress::Preferred(port(console)));
        }
    }

    #[test]
    fn the_flag_overrides_the_variable_and_off_overrides_both() {
        let address = |flag, env: &[(&str, &str)]| read(flag, env).expect("valid").address;
        let variable = ("HOLDFAST_CONSOLE_ADDRESS", ":9090");
        assert_eq!(address(None, &[variable]), ConsoleAddress::Fixed(port(9090)));
        assert_eq!(address(Some(":9001"), &[variable]), ConsoleAddress::Fixed(port(9001)));
        assert_eq!(address(Some("off"), &[variable]), ConsoleAddress::Off);
        assert_eq!(address(Some(":9001"), &[("MINIO_BROWSER", "OFF")]), ConsoleAddress::Off);
    }

    #[test]
    fn a_bad_address_turns_the_console_off_and_a_bad_url_is_rejected() {
        for bad in ["9001", "127.0.0.1:9000"] {
            assert_eq!(read(Some(bad), &[]).expect("starts").address, ConsoleAddress::Invalid);
        }
        assert!(read(None, &[("HOLDFAST_PUBLIC_URL", "https://example.com/s3")]).is_err());
        assert!(read(None, &[("HOLDFAST_CONSOLE_URL", "example.com")]).is_err());
    }
}
