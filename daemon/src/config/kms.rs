//! The settings for encryption at rest: its default mode, and the root keys that wrap the key ring.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine_api::keys::{Key, is_key_name};
use holdfast_node::failure::FatalError;
use holdfast_providers::vault::VaultSettings;
use holdfast_s3_gateway::config::DefaultEncryption;
use holdfast_services::NodeSecret;
use holdfast_types::amount::parse_duration;

/// MinIO's settings for key servers that Holdfast cannot use.
const KEY_SERVERS: [&str; 2] = ["MINIO_KMS_KES_ENDPOINT", "MINIO_KMS_SERVER"];

/// The default encryption mode, and the sources of root keys other than the cluster secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KmsSettings {
    /// `HOLDFAST_KMS_KEY`.
    pub key: Option<NamedKey>,
    /// The previous root key, which is used only to unwrap.
    pub old_key: Option<NamedKey>,
    /// Vault or OpenBao.
    pub vault: Option<VaultSettings>,
    /// The key for SSE-S3, and for SSE-KMS without a key ID.
    pub default_key: Option<String>,
    /// How long an unwrapped key stays in use while the KMS is unreachable.
    pub cache_ttl: Option<Duration>,
    /// How objects are encrypted when neither the request nor the bucket specifies it.
    pub mode: DefaultEncryption,
}

/// A root key in MinIO's notation, `name:base64`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedKey {
    /// The key's name. The name in `HOLDFAST_KMS_KEY` is also the default for
    /// `HOLDFAST_KMS_DEFAULT_KEY`.
    pub name: String,
    /// The 32 bytes in Base64.
    pub secret: NodeSecret,
}

impl KmsSettings {
    pub(super) fn read<'a>(env: impl Fn(&str) -> Option<&'a str>) -> Result<Self, FatalError> {
        let named = |setting| env(setting).map(|text| NamedKey::parse(setting, text)).transpose();
        let key = named("HOLDFAST_KMS_KEY")?;
        let default_key = env("HOLDFAST_KMS_DEFAULT_KEY").map(parse_default_key).transpose()?;
        let mode = env("HOLDFAST_ENCRYPTION").map(parse_mode).transpose()?;
        let is_minio_mode = match env("MINIO_KMS_AUTO_ENCRYPTION") {
            Some(text) if mode.is_none() => parse_auto_encryption(text)?,
            _ => false,
        };
        let settings = Self {
            default_key: default_key.or_else(|| key.as_ref().map(|key| key.name.clone())),
            key,
            old_key: named("HOLDFAST_KMS_KEY_OLD")?,
            vault: super::vault::read(&env)?,
            cache_ttl: env("HOLDFAST_KMS_CACHE_TTL").map(parse_cache_ttl).transpose()?,
            mode: if is_minio_mode { DefaultEncryption::Kms } else { mode.unwrap_or_default() },
        };
        let key_server = KEY_SERVERS.into_iter().find(|name| env(name).is_some());
        match key_server.filter(|_| settings.key.is_none() && settings.vault.is_none()) {
            // Falling back to the cluster secret would silently give less protection than expected.
            Some(name) => Err(FatalError::new(
                format!("invalid settings: {name} is set, but KES and MinIO KMS are not supported"),
                format!("set HOLDFAST_KMS_VAULT_URL or HOLDFAST_KMS_KEY, or unset {name}"),
            )),
            None => Ok(settings),
        }
    }

    /// The settings by their variable names. A key is shown by its ID, so that nodes can be
    /// compared.
    pub(super) fn redacted(&self) -> Vec<(&'static str, Option<String>)> {
        let id = |key: &NamedKey| format!("key:{}", key.key().fingerprint());
        let mode = match self.mode {
            DefaultEncryption::Off => None,
            DefaultEncryption::S3 => Some("s3"),
            DefaultEncryption::Kms => Some("kms"),
        };
        let mut all = vec![
            ("HOLDFAST_ENCRYPTION", mode.map(str::to_owned)),
            ("HOLDFAST_KMS_KEY", self.key.as_ref().map(id)),
            ("HOLDFAST_KMS_KEY_OLD", self.old_key.as_ref().map(id)),
            ("HOLDFAST_KMS_DEFAULT_KEY", self.default_key.clone()),
            ("HOLDFAST_KMS_CACHE_TTL", self.cache_ttl.map(|time| format!("{time:?}"))),
        ];
        all.extend(self.vault.iter().flat_map(super::vault::redacted));
        all
    }

    /// The settings that choose the keys of new objects, which nodes compare. Only the use of Vault
    /// counts, because nodes may reach it at different URLs.
    pub(super) fn shared(&self) -> [(&'static str, String); 3] {
        let key = self.key.as_ref().map(|key| key.key().fingerprint());
        let uses_vault = self.vault.as_ref().is_some_and(|vault| !vault.is_old);
        [
            ("HOLDFAST_KMS_KEY", key.unwrap_or_default()),
            ("HOLDFAST_KMS_DEFAULT_KEY", self.default_key.as_deref().unwrap_or("default").into()),
            ("HOLDFAST_KMS_VAULT_URL", uses_vault.to_string()),
        ]
    }

    /// The values that must never be shown.
    pub(super) fn secrets(&self) -> impl Iterator<Item = String> {
        let keys = self.key.iter().chain(&self.old_key).map(|key| &key.secret);
        keys.chain(self.vault.iter().filter_map(super::vault::secret)).map(|it| it.0.clone())
    }
}

fn parse_mode(text: &str) -> Result<DefaultEncryption, FatalError> {
    match text {
        "off" => Ok(DefaultEncryption::Off),
        "s3" => Ok(DefaultEncryption::S3),
        "kms" => Ok(DefaultEncryption::Kms),
        _ => Err(FatalError::new(
            "invalid settings: HOLDFAST_ENCRYPTION is not off, s3 or kms",
            "use s3 to encrypt all new objects with SSE-S3, or kms for SSE-KMS",
        )),
    }
}

/// An unknown word is an error, because taking it for `off` would store plaintext.
fn parse_auto_encryption(text: &str) -> Result<bool, FatalError> {
    match text.trim_matches(['"', '\'', ' ']).to_ascii_lowercase().as_str() {
        "on" | "true" | "1" => Ok(true),
        "off" | "false" | "0" | "" => Ok(false),
        _ => Err(FatalError::new(
            "invalid settings: MINIO_KMS_AUTO_ENCRYPTION is not on or off",
            "use on to encrypt all new objects with SSE-KMS",
        )),
    }
}

fn parse_default_key(text: &str) -> Result<String, FatalError> {
    is_key_name(text).then(|| text.to_owned()).ok_or_else(|| {
        FatalError::new(
            "invalid settings: HOLDFAST_KMS_DEFAULT_KEY is not the name of a key",
            "use up to 128 letters, digits, '-', '_' or '.', starting with a letter or digit",
        )
    })
}

fn parse_cache_ttl(text: &str) -> Result<Duration, FatalError> {
    parse_duration(text).filter(|time| time.as_secs() > 0).ok_or_else(|| {
        FatalError::new(
            "invalid settings: HOLDFAST_KMS_CACHE_TTL is not a duration of at least a second",
            "use a value such as 10m or 24h",
        )
    })
}

impl NamedKey {
    fn parse(setting: &str, text: &str) -> Result<Self, FatalError> {
        let parts = text.trim().split_once(':');
        let valid = parts.filter(|(name, secret)| is_key_name(name) && decode(secret).is_some());
        let (name, secret) = valid.ok_or_else(|| {
            FatalError::new(
                format!(
                    "invalid settings: {setting} is not a name, a colon and 32 bytes in Base64"
                ),
                "create one with `echo my-key:$(openssl rand -base64 32)`",
            )
        })?;
        Ok(Self { name: name.to_owned(), secret: NodeSecret(secret.to_owned()) })
    }

    /// Decodes the key.
    #[must_use]
    pub fn key(&self) -> Key {
        decode(&self.secret.0).expect("checked when the setting was read")
    }
}

fn decode(base64: &str) -> Option<Key> {
    Key::from_slice(&STANDARD.decode(base64).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "my-key:BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";

    fn read(settings: &[(&str, &'static str)]) -> Result<KmsSettings, FatalError> {
        KmsSettings::read(|name| settings.iter().find(|(known, _)| *known == name).map(|at| at.1))
    }

    #[test]
    fn our_mode_takes_precedence_over_minio_auto_encryption() {
        let mode = |settings: &[_]| read(settings).map(|read| read.mode);
        let auto = ("MINIO_KMS_AUTO_ENCRYPTION", "on");
        assert_eq!(mode(&[]), Ok(DefaultEncryption::Off));
        assert_eq!(mode(&[auto]), Ok(DefaultEncryption::Kms));
        assert_eq!(mode(&[auto, ("HOLDFAST_ENCRYPTION", "s3")]), Ok(DefaultEncryption::S3));
        assert!(mode(&[("HOLDFAST_ENCRYPTION", "on")]).is_err());
        assert!(mode(&[("MINIO_KMS_AUTO_ENCRYPTION", "yes please")]).is_err());
    }

    #[test]
    fn kes_settings_need_another_source_of_keys() {
        let kes = ("MINIO_KMS_KES_ENDPOINT", "https://kes.example:7373");
        assert!(read(&[kes]).unwrap_err().cause.contains("MINIO_KMS_KES_ENDPOINT"));
        assert!(read(&[kes, ("HOLDFAST_KMS_KEY", KEY)]).is_ok());
    }

    #[test]
    fn shown_settings_have_no_key() {
        let settings = read(&[("HOLDFAST_KMS_KEY", KEY), ("HOLDFAST_KMS_KEY_OLD", KEY)]).unwrap();
        assert_eq!(settings.default_key.as_deref(), Some("my-key"));
        assert_eq!(settings.secrets().collect::<Vec<_>>(), [&KEY[7..], &KEY[7..]]);
        assert!(!format!("{settings:?} {:?}", settings.redacted()).contains("BwcH"));
    }

    #[test]
    fn a_key_is_a_name_and_32_bytes_and_errors_do_not_show_it() {
        let secret = STANDARD.encode([7; 32]);
        let key = NamedKey::parse("KEY", &format!("my-key:{secret}\n")).unwrap();
        assert_eq!((key.name.as_str(), key.key().expose()), ("my-key", &[7; 32]));
        let short = STANDARD.encode([7; 31]);
        for text in [secret.clone(), format!("a/b:{secret}"), format!("my-key:{short}")] {
            let failure = NamedKey::parse("KEY", &text).unwrap_err();
            assert!(!format!("{failure:?}").contains(&secret[..20]), "{failure:?}");
        }
    }
}
