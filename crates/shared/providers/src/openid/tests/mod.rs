//! Token verification against a test provider, including forged tokens and broken providers.

mod harm;
mod provider;
mod signers;

use holdfast_types::seam::ManualClock;
use serde_json::{Value, json};

use self::{
    provider::{Manner, TestProvider},
    signers::{Signer, es256, signers, token},
};
use super::*;

const NOW: u64 = 1_800_000_000;
const SECOND: u64 = 1_000_000;

/// A timeout that no working provider reaches.
const LONG: Duration = Duration::from_secs(60);

/// A provider, and a node that trusts it.
struct Setting {
    provider: TestProvider,
    clock: ManualClock,
    openid: OpenId,
}

impl Setting {
    async fn new<'s>(published: impl IntoIterator<Item = &'s Signer>) -> Self {
        Self::patient(published, LONG).await
    }

    async fn patient<'s>(
        published: impl IntoIterator<Item = &'s Signer>,
        timeout: Duration,
    ) -> Self {
        let provider = TestProvider::new().await;
        provider.publish(published);
        let url = format!("{}/.well-known/openid-configuration", provider.issuer());
        let settings = OpenIdSettings {
            url: url.parse().expect("a URL"),
            client_id: "store".to_owned(),
            claim_name: "policy".to_owned(),
            ..OpenIdSettings::default()
        };
        let clock = ManualClock::at(NOW * SECOND);
        let http = holdfast_remote::HttpClient::new(holdfast_remote::Connector::default());
        let openid = OpenId::new(settings, Arc::new(clock.clone()), timeout, http);
        Self { provider, clock, openid }
    }

    /// The claims of a valid token.
    fn claims(&self) -> Value {
        let (issuer, later) = (self.provider.issuer(), NOW + 10 * 86_400);
        json!({"iss": issuer, "aud": "store", "sub": "ann", "exp": later, "policy": "readonly"})
    }

    async fn verify(&self, token: &str) -> Result<WebClaims, WebIdentityError> {
        self.openid.verify(token, None).await
    }

    /// Verifies a token with valid claims that `signer` has signed.
    async fn trusts(&self, signer: &Signer) -> Result<(), WebIdentityError> {
        self.verify(&signer.token(&self.claims())).await.map(drop)
    }

    /// Advances the clock until the provider may be queried again.
    fn pause(&self) {
        self.clock.advance_micros(10 * SECOND);
    }
}

/// A token of each algorithm is accepted, and is refused if its subject is changed. The keys are
/// fetched only once.
#[tokio::test]
async fn each_algorithm_is_verified() {
    let all = signers();
    let setting = Setting::new(&all).await;
    let mut other = setting.claims();
    other["sub"] = "root".into();
    for signer in &all {
        let (good, other) = (signer.token(&setting.claims()), signer.token(&other));
        let said = setting.verify(&good).await.expect(signer.algorithm);
        assert_eq!(
            (said.subject.as_str(), &said.policies[..]),
            ("ann", &["readonly".to_owned()][..])
        );
        let (signed, _) = other.rsplit_once('.').expect("three parts");
        let (_, signature) = good.rsplit_once('.').expect("three parts");
        let refused = setting.verify(&format!("{signed}.{signature}")).await;
        let refused = refused.expect_err(signer.algorithm).to_string();
        assert!(refused.contains("signature is wrong"), "{refused}");
    }
    assert_eq!(setting.provider.asked(), 1, "keys are remembered");
}

/// Goal: with a role policy every token gets the same policies, and a claim cannot add any. Method:
/// tokens with and without the claim.
#[tokio::test]
async fn role_policy_replaces_the_claim() {
    let signer = es256();
    let mut setting = Setting::new([&signer]).await;
    setting.openid.settings.role_policy = Some("backup, audit".to_owned());
    setting.openid.assigned = setting.openid.settings.assigned_policies();
    for claim in [Value::Null, json!("consoleAdmin")] {
        let mut claims = setting.claims();
        claims["policy"] = claim;
        let verified = setting.verify(&signer.token(&claims)).await.expect("a good token");
        assert_eq!(verified.policies, ["audit", "backup"]);
    }
}

/// A token cannot choose how it is verified. The cases are no signature, the public key as an HMAC
/// secret, another key's algorithm, critical extensions and malformed tokens.
#[tokio::test]
async fn tokens_do_not_choose_their_rules() {
    let all = signers();
    let setting = Setting::new(&all).await;
    let claims = setting.claims();
    let (rsa, es256) = (&all[0], &all[3]);
    let by_secret = |message: &[u8]| {
        let public = rsa.published["n"].as_str().expect("a modulus");
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, public.as_bytes());
        ring::hmac::sign(&key, message).as_ref().to_vec()
    };
    let header = |algorithm: &str, id: &str| json!({"alg": algorithm, "kid": id});
    let mut critical = header("ES256", "ES256");
    critical["crit"] = json!(["b64"]);
    let good = es256.token(&claims);
    let tokens = [
        (token(&header("none", "RS256"), &claims, |_| Vec::new()), "signed by \"none\""),
        (token(&header("HS256", "RS256"), &claims, by_secret), "signed by \"HS256\""),
        (token(&header("RS256", "RS256"), &claims, by_secret), "signature is wrong"),
        (all[4].token_as("ES256", &claims), "signature is wrong"),
        (good.replace('.', ".."), "three parts"),
        (format!("{good}."), "three parts"),
        (format!("{good}="), "Base64"),
        (token(&critical, &claims, |_| Vec::new()), "extensions"),
        (good + &"A".repeat(56_000), "more than"),
        (String::new(), "three parts"),
    ];
    for (token, why) in tokens {
        let refused = setting.verify(&token).await.expect_err(why);
        assert!(
            matches!(&refused, WebIdentityError::Invalid(text) if text.contains(why)),
            "{refused}"
        );
    }
}

/// A correctly signed token is still refused if one of its claims is wrong. The expected issuer
/// comes from the provider's discovery document.
#[tokio::test]
async fn good_signatures_are_not_enough() {
    let signer = es256();
    let setting = Setting::new([&signer]).await;
    for (claim, value, why) in [
        ("iss", json!("https://idp.example"), "(iss)"),
        ("aud", json!("another"), "(aud)"),
        ("policy", json!([]), "claim \"policy\""),
        ("exp", json!(NOW - 61), "expired"),
    ] {
        let mut claims = setting.claims();
        claims[claim] = value;
        let refused = setting.verify(&signer.token(&claims)).await.expect_err(why).to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

/// Tokens with unknown keys cause at most one query to the provider in ten seconds, even if callers
/// disconnect. They do not block tokens with known keys.
#[tokio::test]
async fn storms_of_unknown_keys_end_here() {
    let known = es256();
    let unknown_key = es256().called("made-up");
    let setting = Setting::new([&known]).await;
    setting.trusts(&known).await.expect("known");
    for round in 2..5 {
        setting.pause();
        setting.provider.turn(Manner::Slow);
        let hung_up = tokio::time::timeout(Duration::from_millis(20), setting.trusts(&unknown_key));
        assert!(hung_up.await.is_err(), "the provider is slow");
        let storm = futures::future::join_all((0..50).map(|_| setting.trusts(&unknown_key)));
        let (refused, good) = tokio::join!(storm, setting.trusts(&known));
        assert_eq!(good, Ok(()));
        assert!(refused.iter().all(Result::is_err));
        for _ in 0..10 {
            let refused = setting.trusts(&unknown_key).await.expect_err("unknown").to_string();
            assert!(refused.contains("does not publish"), "{refused}");
        }
        assert_eq!(setting.provider.asked(), round);
    }
}

/// A new key is fetched for the first token that uses it, even if that caller disconnects. A
/// withdrawn key stops working after ten minutes.
#[tokio::test]
async fn keys_are_rotated() {
    let (old, new) = (es256().called("old"), es256().called("new"));
    let setting = Setting::new([&old]).await;
    setting.trusts(&old).await.expect("published");
    setting.provider.publish([&new]);
    setting.trusts(&old).await.expect("remembered");
    assert!(setting.trusts(&new).await.is_err(), "it was asked just now");
    setting.pause();
    setting.provider.turn(Manner::Slow);
    let hung_up = tokio::time::timeout(Duration::from_millis(20), setting.trusts(&new)).await;
    assert!(hung_up.is_err(), "the provider is slow");
    setting.trusts(&new).await.expect("the question went on");
    assert!(setting.trusts(&old).await.is_err());
    setting.provider.publish([&old]);
    setting.clock.advance_micros(600 * SECOND);
    assert!(setting.trusts(&new).await.is_err(), "withdrawn");
    assert_eq!(setting.provider.asked(), 3);
}

/// While the provider is unreachable, cached keys stay valid for one day.
#[tokio::test]
async fn a_provider_may_be_away_for_a_day() {
    let (known, new) = (es256(), es256().called("new"));
    let setting = Setting::new([&known]).await;
    let is_away = |outcome| matches!(outcome, Err(WebIdentityError::Unreachable(_)));
    setting.provider.turn(Manner::Away);
    assert!(is_away(setting.trusts(&known).await), "it never said anything");
    setting.provider.turn(Manner::Good);
    setting.pause();
    setting.trusts(&known).await.expect("published");
    setting.provider.turn(Manner::Away);
    setting.clock.advance_micros((86_400 - 1) * SECOND);
    setting.trusts(&known).await.expect("remembered");
    assert!(is_away(setting.trusts(&new).await), "it may have the key");
    setting.clock.advance_micros(SECOND);
    assert!(is_away(setting.trusts(&known).await), "a day");
    setting.provider.turn(Manner::Good);
    setting.pause();
    setting.trusts(&known).await.expect("it is back");
}

/// A broken provider takes limited time and memory, and supplies no keys. An endless response ends
/// at the timeout if it is slow, and at the size limit if it is fast.
#[tokio::test]
async fn broken_answers_are_not_believed() {
    let (signer, short) = (es256(), Duration::from_millis(200));
    for (manner, timeout) in [
        (Manner::Silent, short),
        (Manner::Trickling, short),
        (Manner::Endless, LONG),
        (Manner::Elsewhere, LONG),
        (Manner::Failing, LONG),
        (Manner::KeysInFile, LONG),
    ] {
        let setting = Setting::patient([&signer], timeout).await;
        setting.provider.turn(manner);
        let outcome = tokio::time::timeout(LONG / 2, setting.trusts(&signer)).await;
        let refused = outcome.expect("bounded").expect_err("broken");
        assert!(matches!(refused, WebIdentityError::Unreachable(_)), "{manner:?}: {refused}");
    }
}
