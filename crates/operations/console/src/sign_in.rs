//! Sign-in with an access key and a secret key, or with an LDAP name and password.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_s3_gateway::{
    CredentialSource as _, activity::ClientAddress, identity::SignInThrottle,
};
use http::{Method, StatusCode, request::Parts};
use serde::Deserialize;

use crate::{
    client::{StoreRequest, UserClient, UserKeys},
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult, xml_text},
    session::credential_seconds,
};

/// The sign-in form.
#[derive(Deserialize)]
pub(crate) struct SignInForm {
    access_key: String,
    secret_key: String,
}

/// Verifies the keys, and returns them with their user's name.
pub(crate) async fn with_keys(
    config: &Arc<ConsoleConfig>,
    throttle: &SignInThrottle,
    request: &Parts,
    form: SignInForm,
) -> ConsoleResult<(UserKeys, String)> {
    let SignInForm { access_key, secret_key } = form;
    let address = admit(config, throttle, request, &access_key)?;
    let client = UserClient::new(config, UserKeys { access_key, secret_key, token: None }, request);
    let name = &client.keys.access_key;
    // Root's password is never sent to the LDAP server, not even a mistyped one.
    let tries_ldap = config.gateway.ldap().is_some() && !client.is_root();
    let is_local = !tries_ldap || config.gateway.users().secret_key(name).await.is_some();
    if is_local {
        match identify(&client).await {
            Err(error) if error.status.is_client_error() => {}
            outcome => {
                throttle.refund(address, name);
                return Ok((client.keys, outcome?));
            }
        }
    }
    if !tries_ldap {
        return Err(failed("the access key or secret key is wrong, or the key is disabled"));
    }
    match with_ldap(config, request, name, &client.keys.secret_key).await {
        Err(error) if error.status == StatusCode::BAD_REQUEST => Err(failed(&error.message)),
        // A wrong secret key counts as a failure even while the LDAP server is down.
        Err(error) if is_local => Err(error),
        outcome => {
            throttle.refund(address, name);
            Ok((outcome?, name.trim().to_lowercase()))
        }
    }
}

async fn with_ldap(
    config: &Arc<ConsoleConfig>,
    request: &Parts,
    name: &str,
    password: &str,
) -> ConsoleResult<UserKeys> {
    let seconds = credential_seconds(config).to_string();
    let form = [
        ("Action", "AssumeRoleWithLDAPIdentity"),
        ("MaxDurationSeconds", seconds.as_str()),
        ("LDAPUsername", name),
        ("LDAPPassword", password),
    ];
    UserClient::new(config, UserKeys::default(), request).assume_role(&form).await
}

fn failed(message: &str) -> ConsoleError {
    ConsoleError::new(StatusCode::FORBIDDEN, "SignInFailed", message)
}

/// Counts a sign-in attempt against the rate limit, and returns the client's address.
pub(crate) fn admit(
    config: &ConsoleConfig,
    throttle: &SignInThrottle,
    request: &Parts,
    access_key: &str,
) -> ConsoleResult<IpAddr> {
    let mut request = request.clone();
    config.trusted_proxies.resolve_client(&mut request, config.is_tls);
    let address = request.extensions.get::<ClientAddress>();
    let address = address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.0);
    throttle.admit(address, access_key, config.clock.monotonic_micros()).map_err(|seconds| {
        let message = format!("too many failed sign-ins; try again in {seconds} seconds");
        ConsoleError::new(StatusCode::TOO_MANY_REQUESTS, "SlowDown", message)
    })?;
    Ok(address)
}

/// The name of the user that owns the client's keys, according to the gateway. The request is
/// audited.
pub(crate) async fn identify(client: &UserClient) -> ConsoleResult<String> {
    let request = StoreRequest::new(Method::POST, "/", &[("Action", "GetCallerIdentity")]);
    Ok(xml_text(&client.fetch(request, Bytes::new()).await?, "Account"))
}
