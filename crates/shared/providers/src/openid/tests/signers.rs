//! The test provider's keys, in their published form and as signers of tokens.

use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
        EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RSA_PKCS1_SHA384,
        RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
        RsaPublicKeyComponents,
    },
};
use serde_json::{Value, json};

/// A signing key for one algorithm.
pub struct Signer {
    pub id: &'static str,
    pub algorithm: &'static str,
    /// The public key as the provider publishes it.
    pub published: Value,
    sign: Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>,
}

impl Signer {
    /// A token with these claims.
    pub fn token(&self, claims: &Value) -> String {
        self.token_as(self.algorithm, claims)
    }

    /// A token whose header names `algorithm`, regardless of how it is signed.
    pub fn token_as(&self, algorithm: &str, claims: &Value) -> String {
        token(&json!({"alg": algorithm, "kid": self.id}), claims, &self.sign)
    }

    /// Changes the key's ID.
    pub fn called(mut self, id: &'static str) -> Self {
        self.id = id;
        self.published["kid"] = id.into();
        self
    }
}

/// One key for each algorithm, with the algorithm's name as its ID.
pub fn signers() -> Vec<Signer> {
    vec![
        rsa("RS256", &RSA_PKCS1_SHA256),
        rsa("RS384", &RSA_PKCS1_SHA384),
        rsa("RS512", &RSA_PKCS1_SHA512),
        es256(),
        ecdsa("ES384", "P-384", &ECDSA_P384_SHA384_FIXED_SIGNING),
        ed25519(),
        rsa("PS256", &RSA_PSS_SHA256),
        rsa("PS384", &RSA_PSS_SHA384),
        rsa("PS512", &RSA_PSS_SHA512),
    ]
}

/// A new ES256 key, which is the fastest kind to generate.
pub fn es256() -> Signer {
    ecdsa("ES256", "P-256", &ECDSA_P256_SHA256_FIXED_SIGNING)
}

/// A token with an arbitrary header and signing function.
pub fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
    let signature = encode(sign(signed.as_bytes()));
    format!("{signed}.{signature}")
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn rsa(algorithm: &'static str, encoding: &'static dyn RsaEncoding) -> Signer {
    let key = BASE64_STANDARD.decode(RSA_KEY).expect("Base64");
    let key = RsaKeyPair::from_pkcs8(&key).expect("a key");
    let public: RsaPublicKeyComponents<Vec<u8>> = key.public().into();
    let (n, e) = (encode(public.n), encode(public.e));
    let sign = move |message: &[u8]| {
        let mut signature = vec![0; key.public().modulus_len()];
        let signed = key.sign(encoding, &SystemRandom::new(), message, &mut signature);
        signed.expect("signed");
        signature
    };
    // Some providers publish keys without `alg`. Such a key is valid for all three RSA algorithms.
    let published = json!({"kty": "RSA", "use": "sig", "kid": algorithm, "n": n, "e": e});
    Signer { id: algorithm, algorithm, published, sign: Box::new(sign) }
}

fn ecdsa(algorithm: &'static str, curve: &str, signing: &'static EcdsaSigningAlgorithm) -> Signer {
    let random = SystemRandom::new();
    let key = EcdsaKeyPair::generate_pkcs8(signing, &random).expect("made");
    let key = EcdsaKeyPair::from_pkcs8(signing, key.as_ref(), &random).expect("a key");
    let (x, y) = {
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        (encode(x), encode(y))
    };
    let published =
        json!({"kty": "EC", "crv": curve, "alg": algorithm, "kid": algorithm, "x": x, "y": y});
    let sign = move |message: &[u8]| {
        key.sign(&SystemRandom::new(), message).expect("signed").as_ref().to_vec()
    };
    Signer { id: algorithm, algorithm, published, sign: Box::new(sign) }
}

fn ed25519() -> Signer {
    let key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("made");
    let key = Ed25519KeyPair::from_pkcs8(key.as_ref()).expect("a key");
    let x = encode(key.public_key());
    let published = json!({"kty": "OKP", "crv": "Ed25519", "kid": "EdDSA", "x": x});
    let sign = move |message: &[u8]| key.sign(message).as_ref().to_vec();
    Signer { id: "EdDSA", algorithm: "EdDSA", published, sign: Box::new(sign) }
}

/// Generated for these tests with `openssl genpkey -algorithm RSA`, because ring cannot generate
/// RSA keys. It protects nothing.
const RSA_KEY: &str = "\
    MIIEvAIBADANBgkqhkiG9w0BAQEFAASCBKYwggSiAgEAAoIBAQCiRfkDgpMEl0SNcxG+0ZY5aigI9i/Yinv/pbNBh3fKig\
    dvrUiIq68o3eih8t7FSz/zvqdgwadp9TmGs9Nr7WqAIqFpMEqVe8YOFzvdnvrGMa1vF4ZzsqaiqZYOWdCx08s3c63ngHq3\
    AkIw59YH1Vy2e9mg2eSXjJNhAgtdBPyStcE3xxUaTJK6QJ+54rtLU5OC4jpnKjilBgJEljOELgOmeIm8bWJp05F+e8eNCn\
    6bWlbXT0ts2D6/ots1h2dkQNBX87urrP191lX61E+Z0CgcmmR6LxQKQKH0749GkASKHmltdB+6dW1CP3uNlHfxfc4i45nO\
    Oel6DgtT7edmyw0xAgMBAAECggEABNxJsCQ6GRoa0I3Qy0Fl2YRnfJU7K6ZCPo8NBnpzSRrHTD4JfSZ/UZ8L98XZjFlLqh\
    Zc1xYV2KOivHkobQQoe3wOD6OFqGKTtRpXDbVUV5lnU3uF6HNCcH7Z4sYn7Rul65xIajW79z1XFDXtgECQzVp6U0oTgcKR\
    K4evJXMfyZkh1wJX/tJh52FKQ6t72o7L9Fu7u5hF13xS0kshoz2pR4NDXylJ6/edPeXYjwg3ULsYh5XQxPJYscl2r6G0+G\
    GaHO0zjLf46yjgnjf/r3bn8YelQ3++YCw6u5q1wtfVoBeP2acagH1L59P03s9ODa3EjgiuNBrybkdp4dcpxZuVDQKBgQDd\
    ZR7T43kGxuYjdRApi7JY9u9Jjqu7XGynO3B+Uii4vP+LsRObpfhaOYT3U4Py3y8YUMIJu3syqPWPB7J4A1qwZas0SZLvhv\
    Y/0rkxFIAmwPcgywu1iyh/0rYtcLHXso4hoTDQhEA3Dnoc3f8L+TYdQsseg9Eds7WDrz80n7CrtwKBgQC7oynA/zim+hwQ\
    bD1wfOd0TJvxldo+MgQfnhWtD67kQStpcvFOGZkRxjEMXGAHX4W3da78vE2TLb1G0dbxdCAYDX+hm0jrhKkU1woMM9ufwK\
    F3LaMwmiQkw3ygn0cYoz5jjDyB/s8MEA5PU+F4XHXTl0txJXuiy7aJTjaCKejeVwKBgGSTJ2oCkFxvxuScrXbyK1cW9qVn\
    1sQKvKFL81KvaChkU4LWMp4my6fRMYJZwjt3ACH/reZV8SWWc9dCG+VBQNWZmijqs4F0wjFEPTT6pyzzxFB1bSBP01oeEv\
    yZkXD3gHHulAplyfY48WhjwRVjZR3t1fBK2Ziwpujnl8MEOHIJAoGAD+AxQzQU7gPRZg5ScHcQ+kUVGK6uJX8D3Ez61oay\
    LHvbGXPxOMNvsRJMyhfyxAzv+mLJqHaiNaa0Eg7lGc7SfFaACwNhexPhXnMHVZr5pR2eS8Afw5f3IOktXUW8tTfyqmeOIw\
    2VJRcirtGRDSb9jSaK6oraWB7WVe25LPAw1McCgYATLsNwG+q7kQA+C7AXxwl1kbAD8DJjyuTrQ5ooqRovyCq4QaN/zXIO\
    MiWrFsAVIglZKnGBezUzTOy58GKV8G7lOAUlMyhBXp4z2vkhEXNLxpNkRBturMRj37wnscMKDKEzqZOjXq2LW47ln2WmD+\
    55hyk7wNouWsbIQijRfQ+/Rw==";
