//! The settings of `holdfastd cache`.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use holdfast_disk_cache::DiskCacheConfig;
use holdfast_node::failure::FatalError;
use holdfast_placement::notation;
use holdfast_remote::{Connector, ProxySettings, TrustedCas};
use holdfast_s3_gateway::is_bucket_name;
use holdfast_services::NodeSecret;
use holdfast_sigv4::sign::Credentials;
use holdfast_tls::Certs;
use http::Uri;

use super::{
    address::{self, Listen},
    cache_peers::{self, PEER_ADDRESS, PeerPortConfig},
    cli::CacheArgs,
    disk_cache,
    numbers::{parse_memory, parse_read_cache, parse_runtimes, parse_switch},
};

/// A cache serves only its own machine unless the operator gives it another address.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9000";

const ACCESS_KEY: &str = "HOLDFAST_CACHE_ACCESS_KEY";
const SECRET_KEY: &str = "HOLDFAST_CACHE_SECRET_KEY";

/// All settings of a cache.
#[derive(Debug)]
pub struct CacheSettings {
    /// The address for clients.
    pub listen: Listen,
    /// Memory that the process may use; `None` for all that the machine or container has.
    pub memory_bytes: Option<u64>,
    /// The number of tokio runtimes; `None` to derive it from the processors.
    pub runtimes: Option<usize>,
    /// Lines for the log.
    pub warnings: Vec<String>,
    pub(crate) upstreams: Vec<Uri>,
    pub(crate) read_cache_bytes: Option<u64>,
    pub(crate) disk_cache: Option<DiskCacheConfig>,
    pub(crate) cache_free_percent: Option<u8>,
    pub(crate) name: Option<String>,
    pub(crate) key: Option<CacheKey>,
    /// The bucket and the prefix of each local pin.
    pub(crate) pins: Vec<(String, String)>,
    /// `None` if it does not share with other caches.
    pub(crate) peers: Option<PeerPortConfig>,
    /// Whether directories may have objects that the store encrypts.
    pub(crate) allows_plaintext: bool,
    certs_dir: Option<PathBuf>,
    allows_plain_http: bool,
    cas: TrustedCas,
}

/// The cache's own key, with which it warms its disk.
#[derive(Debug)]
pub(crate) struct CacheKey {
    access_key: String,
    secret_key: NodeSecret,
}

impl CacheKey {
    /// The region is corrected by the first response of a store that expects another one.
    pub(crate) fn credentials(&self) -> Credentials {
        let access_key = self.access_key.clone();
        Credentials {
            access_key,
            secret_key: self.secret_key.0.clone(),
            region: "us-east-1".into(),
        }
    }
}

impl CacheSettings {
    /// Checks the flags and the environment. `base` is the absolute working directory.
    ///
    /// # Errors
    /// [`FatalError`] for the first invalid setting.
    pub fn read(
        args: &CacheArgs,
        env: &HashMap<String, String>,
        base: &str,
    ) -> Result<Self, FatalError> {
        let env = |name: &str| env.get(name).map(String::as_str).filter(|text| !text.is_empty());
        let address = args.address.as_deref().or(env("HOLDFAST_ADDRESS"));
        let certs_dir = args.certs_dir.clone().or(env("HOLDFAST_CERTS_DIR").map(PathBuf::from));
        let certs_dir = certs_dir.map(|dir| Path::new(base).join(dir));
        let secrets = holdfast_settings::secrets().map(|secret| secret.name);
        let secrets =
            secrets.filter(|it| env(it).is_some() && ![ACCESS_KEY, SECRET_KEY].contains(it));
        let warn = |name| format!("{name} is set, but a cache does not need it; remove it here");
        let key = read_key(env)?;
        let disk_cache = disk_cache::read(env, base)?;
        let pins = parse_pins(env("HOLDFAST_CACHE_PINS").unwrap_or_default())?;
        let listen = address::parse(address.unwrap_or(DEFAULT_ADDRESS))?;
        let peers = cache_peers::read(env, listen)?;
        let pinning = (!pins.is_empty()).then_some("HOLDFAST_CACHE_PINS");
        if let Some(name) = pinning.or(peers.map(|_| PEER_ADDRESS))
            && (key.is_none() || disk_cache.is_none())
        {
            return Err(FatalError::new(
                format!("invalid settings: {name} needs a key and a disk"),
                format!(
                    "set {ACCESS_KEY}, {SECRET_KEY}, HOLDFAST_CACHE_DIR and HOLDFAST_CACHE_SIZE"
                ),
            ));
        }
        Ok(Self {
            upstreams: upstreams(args, env("HOLDFAST_UPSTREAM"))?,
            listen,
            memory_bytes: env("HOLDFAST_MEMORY").map(parse_memory).transpose()?,
            runtimes: env("HOLDFAST_RUNTIMES").map(parse_runtimes).transpose()?,
            warnings: secrets.map(warn).collect(),
            read_cache_bytes: env("HOLDFAST_READ_CACHE").map(parse_read_cache).transpose()?,
            disk_cache,
            name: env("HOLDFAST_CACHE_NAME").map(str::to_owned),
            key,
            pins,
            peers,
            allows_plaintext: env("HOLDFAST_CACHE_PLAINTEXT").map_or(Ok(false), parse_plaintext)?,
            cache_free_percent: disk_cache::read_free_percent(env)?,
            allows_plain_http: env("HOLDFAST_ALLOW_PLAIN_HTTP")
                .map_or(Ok(false), |text| parse_switch("HOLDFAST_ALLOW_PLAIN_HTTP", text))?,
            cas: TrustedCas::read(certs_dir.as_deref(), |name| env(name).map(str::to_owned)),
            certs_dir,
        })
    }

    /// The connector for the store. It uses no proxy, because a proxy would replace the signed
    /// `Host` of a plain HTTP request.
    #[must_use]
    pub fn connector(&self) -> Connector {
        Connector::new(self.cas.clone(), ProxySettings::default())
    }

    /// The certificate for clients; `None` for plain HTTP. In front of a store with TLS, plain
    /// HTTP leaves the machine only if the operator allows it.
    pub(crate) fn open_certs(&self) -> Result<Option<Arc<Certs>>, FatalError> {
        let has_key = |dir: &&Path| {
            ["public.crt", "private.key"].iter().any(|it| dir.join(it).symlink_metadata().is_ok())
        };
        if let Some(dir) = self.certs_dir.as_deref().filter(has_key) {
            return Ok(Some(Certs::open(dir)?));
        }
        if let Some(dir) = &self.certs_dir {
            Certs::open_with_optional_certificate(dir)?;
        }
        if has_tls(&self.upstreams[0]) && !self.listen.is_loopback() && !self.allows_plain_http {
            return Err(FatalError::new(
                format!(
                    "invalid settings: the upstream uses TLS, but {} would serve plain HTTP to \
                     other machines",
                    self.listen
                ),
                "listen on a loopback address such as 127.0.0.1, put public.crt and private.key \
                 in the certificates directory, or set HOLDFAST_ALLOW_PLAIN_HTTP=on",
            ));
        }
        Ok(None)
    }
}

fn read_key<'a>(env: impl Fn(&str) -> Option<&'a str>) -> Result<Option<CacheKey>, FatalError> {
    match (env(ACCESS_KEY), env(SECRET_KEY)) {
        (None, None) => Ok(None),
        (Some(access_key), Some(secret_key)) => Ok(Some(CacheKey {
            access_key: access_key.to_owned(),
            secret_key: NodeSecret(secret_key.to_owned()),
        })),
        _ => Err(FatalError::new(
            format!("invalid settings: only one of {ACCESS_KEY} and {SECRET_KEY} is set"),
            "set both, or neither",
        )),
    }
}

fn parse_plaintext(text: &str) -> Result<bool, FatalError> {
    match text.to_ascii_lowercase().as_str() {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(FatalError::new(
            format!("invalid settings: HOLDFAST_CACHE_PLAINTEXT is {text}"),
            "use on or off",
        )),
    }
}

fn parse_pins(text: &str) -> Result<Vec<(String, String)>, FatalError> {
    let parse = |url: &str| {
        let path = url.strip_prefix("s3://").map(|path| path.split_once('/').unwrap_or((path, "")));
        let path = path.filter(|(bucket, _)| is_bucket_name(bucket) && !url.contains(",s3://"));
        path.map(|(bucket, prefix)| (bucket.to_owned(), prefix.to_owned())).ok_or_else(|| {
            FatalError::new(
                format!("invalid settings: HOLDFAST_CACHE_PINS has {url}"),
                "use URLs such as s3://models/my-model/v1/, with spaces between them",
            )
        })
    };
    text.split_whitespace().map(parse).collect()
}

fn upstreams(args: &CacheArgs, variable: Option<&str>) -> Result<Vec<Uri>, FatalError> {
    let mut given = args.upstream.clone();
    if given.is_empty() {
        given.extend(variable.unwrap_or_default().split_whitespace().map(str::to_owned));
    }
    let mut urls = Vec::new();
    for pattern in &given {
        for text in notation::expand(pattern)? {
            let url = parse_url(&text)?;
            if !urls.contains(&url) {
                urls.push(url);
            }
        }
    }
    match urls.first() {
        None => Err(FatalError::new(
            "invalid settings: a cache needs the store's URL",
            "pass --upstream 'https://node{1...4}:9000', or set HOLDFAST_UPSTREAM",
        )),
        Some(first) if urls.iter().any(|url| has_tls(url) != has_tls(first)) => {
            Err(FatalError::new(
                "invalid upstream: only some of its URLs use TLS",
                "use https:// for all of them, or http:// for all",
            ))
        }
        Some(_) => Ok(urls),
    }
}

/// The URL has no path, because requests are forwarded with the path that their signature covers.
fn parse_url(text: &str) -> Result<Uri, FatalError> {
    let is_valid = |url: &Uri| {
        let host = url.host().unwrap_or_default();
        let expected = url.port_u16().map_or(host.to_owned(), |port| format!("{host}:{port}"));
        matches!(url.scheme_str(), Some("http" | "https"))
            && !host.is_empty()
            && url.authority().is_some_and(|authority| authority.as_str() == expected)
            && url.path() == "/"
            && url.query().is_none()
    };
    text.parse().ok().filter(is_valid).ok_or_else(|| {
        // What precedes an `@` may be a password.
        let shown = text.rsplit_once('@').map_or(text.to_owned(), |(_, it)| format!("...@{it}"));
        FatalError::new(
            format!("invalid upstream: {shown} is not the URL of a server"),
            "use the form https://host:port or http://host:port, without a path or credentials",
        )
    })
}

fn has_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(env: &[(&str, &str)]) -> Result<CacheSettings, FatalError> {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        CacheSettings::read(&CacheArgs::default(), &env.collect(), "/")
    }

    #[test]
    fn upstreams_are_expanded_and_checked() {
        let of = |text| read(&[("HOLDFAST_UPSTREAM", text)]);
        let settings = of("https://n{1...2}:9000 https://lb/ https://n1:9000").expect("valid");
        assert_eq!(settings.upstreams, ["https://n1:9000/", "https://n2:9000/", "https://lb/"]);
        for (text, why) in [
            ("", "needs the store's URL"),
            ("n1:9000", "not the URL"),
            ("http://n1:9000/bucket", "not the URL"),
            ("http://n1:99999", "not the URL"),
            ("http://me:sesame@n1", "...@n1 is not"),
            ("http://n1 https://n2", "only some"),
        ] {
            let failure = of(text).expect_err(text);
            assert!(failure.cause.contains(why), "{text}: {failure}");
        }
    }

    #[test]
    fn pins_need_a_whole_key_and_a_disk() {
        let env = [
            ("HOLDFAST_UPSTREAM", "http://n1"),
            ("HOLDFAST_CACHE_PINS", "s3://models/a/ s3://other"),
            ("HOLDFAST_CACHE_DIR", "/cache"),
            ("HOLDFAST_CACHE_SIZE", "1GiB"),
            (ACCESS_KEY, "cache"),
            (SECRET_KEY, "sesame"),
        ];
        let settings = read(&env).expect("valid");
        assert_eq!(
            settings.pins,
            [("models".into(), "a/".into()), ("other".into(), String::new())]
        );
        assert!(settings.warnings.is_empty() && !format!("{settings:?}").contains("sesame"));
        assert!(read(&env[..5]).expect_err("half a key").cause.contains("only one of"));
        assert!(read(&env[..4]).expect_err("no key").cause.contains("needs a key"));
        for wrong in ["acme/model", "s3:///a", "s3://models/a,s3://models/b"] {
            assert!(parse_pins(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn peers_need_a_key_a_disk_and_a_port_of_their_own() {
        const UPLOAD: &str = "HOLDFAST_CACHE_PEER_UPLOAD";
        let base = [
            ("HOLDFAST_UPSTREAM", "http://n1"),
            (PEER_ADDRESS, ":9002"),
            ("HOLDFAST_CACHE_DIR", "/cache"),
            ("HOLDFAST_CACHE_SIZE", "1GiB"),
            (ACCESS_KEY, "cache"),
            (SECRET_KEY, "sesame"),
        ];
        let with = |changes: &[(&str, &str)]| read(&[&base, changes].concat()).map(|it| it.peers);
        let shown = |changes| {
            let peers = with(changes).expect("valid")?;
            Some((peers.listen.to_string(), peers.upload_bytes_per_second))
        };
        assert_eq!(shown(&[]), Some((":9002".into(), 3 << 30)));
        assert_eq!(shown(&[(PEER_ADDRESS, "")]), None);
        let chosen = [(PEER_ADDRESS, "10.0.0.1:9000"), (UPLOAD, "1MiB")];
        assert_eq!(shown(&chosen), Some(("10.0.0.1:9000".into(), 1 << 20)));
        for (changes, why) in [
            (&[(ACCESS_KEY, ""), (SECRET_KEY, "")][..], "PEER_ADDRESS needs a key and a disk"),
            (&[("HOLDFAST_CACHE_DIR", ""), ("HOLDFAST_CACHE_SIZE", "")], "PEER_ADDRESS needs a"),
            (&[(PEER_ADDRESS, "9002")], "PEER_ADDRESS has an invalid address 9002"),
            (&[(PEER_ADDRESS, ":9000")], "the clients' port"),
            (&[(UPLOAD, "3")], "PEER_UPLOAD is 3"),
        ] {
            let failure = with(changes).expect_err(why);
            assert!(failure.cause.contains(why), "{failure}");
        }
    }

    #[test]
    fn plain_http_stays_on_loopback_in_front_of_tls() {
        let tls = ("HOLDFAST_UPSTREAM", "https://n1");
        let exposed = ("HOLDFAST_ADDRESS", ":9000");
        let opens = |env: &[(&str, &str)]| read(env).expect("valid").open_certs().is_ok();
        assert!(opens(&[tls]));
        assert!(!opens(&[tls, exposed]));
        assert!(opens(&[tls, exposed, ("HOLDFAST_ALLOW_PLAIN_HTTP", "on")]));
    }
}
