//! The settings for the root keys that wrap the key ring.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use holdfast_engine::keys::{Key, is_key_name};

use crate::failure::FatalError;

use super::secrets::NodeSecret;

/// Where root keys come from, apart from the cluster secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KmsSettings {
    /// `HOLDFAST_KMS_KEY`.
    pub key: Option<NamedKey>,
}

/// A root key in MinIO's notation, `name:base64`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedKey {
    /// The name, which becomes that of the default key.
    pub name: String,
    /// The 32 bytes in Base64.
    pub secret: NodeSecret,
}

impl KmsSettings {
    pub(super) fn read<'a>(env: impl Fn(&str) -> Option<&'a str>) -> Result<Self, FatalError> {
        let named = |setting| env(setting).map(|text| NamedKey::parse(setting, text)).transpose();
        Ok(Self { key: named("HOLDFAST_KMS_KEY")? })
    }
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

    /// The key.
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
