//! Sign-in with an access key and a secret key.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use bytes::Bytes;
use holdfast_s3_gateway::activity::ClientAddress;
use http::{Method, StatusCode, request::Parts};
use serde::Deserialize;

use crate::{
    client::{StoreRequest, UserClient, UserKeys},
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult, xml_text},
    throttle::SignInThrottle,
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
    match identify(&client).await {
        Err(error) if error.status.is_client_error() => Err(ConsoleError::new(
            StatusCode::FORBIDDEN,
            "SignInFailed",
            "the access key or secret key is wrong, or the key is disabled",
        )),
        outcome => {
            throttle.refund(address, &client.keys.access_key);
            Ok((client.keys, outcome?))
        }
    }
}

/// Counts a sign-in attempt against the rate limit, and returns the client's address.
pub(crate) fn admit(
    config: &ConsoleConfig,
    throttle: &SignInThrottle,
    request: &Parts,
    access_key: &str,
) -> ConsoleResult<IpAddr> {
    let mut request = request.clone();
    config.trusted_proxies.look_behind(&mut request, config.is_tls);
    let address = request.extensions.get::<ClientAddress>();
    let address = address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |address| address.0);
    throttle.admit(address, access_key, config.clock.monotonic_micros()).map_err(|seconds| {
        let message = format!("too many failed sign-ins; try again in {seconds} seconds");
        ConsoleError::new(StatusCode::TOO_MANY_REQUESTS, "SlowDown", message)
    })?;
    Ok(address)
}

/// The name of the user whom the gateway finds for the client's keys. The request is audited.
pub(crate) async fn identify(client: &UserClient) -> ConsoleResult<String> {
    let request = StoreRequest::new(Method::POST, "/", &[("Action", "GetCallerIdentity")]);
    Ok(xml_text(&client.fetch(request, Bytes::new()).await?, "Account"))
}
