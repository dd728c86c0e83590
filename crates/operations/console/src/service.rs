//! The console's routes.
//!
//! | route below `/api/` | needs | does |
//! |---|---|---|
//! | `GET session` | | says who is signed in, and how one can sign in |
//! | `POST sign-in`, `openid-start`, `openid-finish` | CSRF header | starts a session |
//! | `POST sign-out` | session, CSRF token | ends the session |
//! | any method, `request` | session, CSRF token | passes an S3 or admin request on |
//! | `POST permissions`, `policy-check`, `share` | session, CSRF token | see their modules |
//! | `GET overview`, `health` | session, CSRF token | returns the cluster's state and traffic |
//! | `GET hub-repository`, `hub-files` | session, CSRF token | describes a model |
//! | `POST hub-revisions`, `hub-token` | session, CSRF token | changes a model; signs a token |
//! | `GET object` | session | downloads an object |
//! | `POST zip` | session, CSRF token in the form | downloads several objects as a zip file |
//!
//! `SameSite` does not replace the CSRF token, because browsers count an HTML object on the S3 port
//! as the same site. Before sign-in the CSRF header may have any value, because other origins
//! cannot send a custom header.

use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_s3_gateway::identity::SignInThrottle;
use holdfast_types::view::DecisionQuery;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use hyper::body::Incoming;
use serde_json::{Value, json};

use crate::{
    archive, assets, bridge,
    client::{UserClient, UserKeys},
    config::ConsoleConfig,
    history::TrafficHistory,
    hub, interrupt,
    message::{
        ANONYMOUS_BODY_BYTES_MAX, BODY_BYTES_MAX, ConsoleBody, ConsoleError, ConsoleResponse,
        ConsoleResult, FormValues, add_security_headers, json_response, read_body, read_json,
    },
    objects,
    openid::OpenIdFlow,
    overview, permissions,
    session::{BrowserSession, BrowserSessions},
    sign_in,
};

const CSRF_HEADER: &str = "x-csrf-token";

/// The web console of one node.
pub struct Console {
    config: Arc<ConsoleConfig>,
    sessions: BrowserSessions,
    throttle: SignInThrottle,
    openid: OpenIdFlow,
    history: Arc<TrafficHistory>,
}

impl Console {
    /// Creates the console and starts sampling metrics. Must be called within a tokio runtime.
    #[must_use]
    pub fn new(config: ConsoleConfig) -> Self {
        let config = Arc::new(config);
        Self {
            sessions: BrowserSessions::new(&config),
            throttle: SignInThrottle::default(),
            openid: OpenIdFlow::new(&config),
            history: TrafficHistory::start(config.clone()),
            config,
        }
    }

    /// Serves one request. Its extensions must have the gateway's `ClientAddress`.
    pub fn handle(&self, request: Request<Incoming>) -> BoxFuture<'_, Response<ConsoleBody>> {
        Box::pin(async move {
            let (mut parts, body) = request.into_parts();
            // This is the console's own URL, which a policy against hotlinking would refuse.
            parts.headers.remove(header::REFERER);
            let route = parts.uri.path().strip_prefix("/api/").map(str::to_owned);
            let response = match &route {
                Some(route) => self.route(route, parts, body).await,
                None if parts.method == Method::GET || parts.method == Method::HEAD => {
                    assets::serve(parts.uri.path(), &parts.headers).ok_or_else(not_found)
                }
                None => Err(not_found()),
            };
            let mut response = response.unwrap_or_else(ConsoleError::into_response);
            add_security_headers(response.headers_mut(), route.is_none());
            response
        })
    }

    async fn route(&self, route: &str, parts: Parts, body: Incoming) -> ConsoleResult {
        let method = parts.method.clone();
        match (method.as_str(), route) {
            ("GET", "session") => Ok(self.describe_session(&parts).await),
            ("POST", "sign-in" | "openid-start" | "openid-finish") => {
                self.route_sign_in(route, &parts, body).await
            }
            ("POST", "sign-out") => self.sign_out(&parts).await,
            _ => {
                let session = self.sessions.find(&parts.headers).await?;
                let mut response = self.route_session(route, &session, parts, body).await?;
                let signed_out = self.sessions.signed_out(&session);
                // Every page polls `health`, and that polling must not keep an idle session alive.
                if route != "health" {
                    self.sessions.renew(session, response.headers_mut());
                }
                Ok(response.map(|body| interrupt::at(signed_out, body)))
            }
        }
    }

    async fn route_sign_in(&self, route: &str, parts: &Parts, body: Incoming) -> ConsoleResult {
        if !parts.headers.contains_key(CSRF_HEADER) {
            return Err(wrong_csrf_token());
        }
        let bytes_max = ANONYMOUS_BODY_BYTES_MAX;
        let (keys, user, openid) = match route {
            "sign-in" => {
                let form = read_json(body, bytes_max).await?;
                let (keys, user) =
                    sign_in::with_keys(&self.config, &self.throttle, parts, form).await?;
                (keys, user, None)
            }
            "openid-start" => {
                let start = read_json(body, bytes_max).await?;
                return self.openid.start(parts, start).await;
            }
            _ => {
                let callback = read_json(body, bytes_max).await?;
                let address = sign_in::admit(&self.config, &self.throttle, parts, "")?;
                let (keys, user, openid) = self.openid.finish(parts, callback).await?;
                self.throttle.refund(address, "");
                (keys, user, Some(openid))
            }
        };
        let session = self.sessions.begin(keys, user, openid, &parts.headers).await?;
        let mut response = self.session_response(Some(&session));
        self.sessions.save(&session, response.headers_mut());
        if session.openid.is_some() {
            self.openid.clear_cookie(response.headers_mut());
        }
        Ok(response)
    }

    async fn route_session(
        &self,
        route: &str,
        session: &BrowserSession,
        parts: Parts,
        body: Incoming,
    ) -> ConsoleResult {
        let client = UserClient::new(&self.config, session.keys.clone(), &parts);
        let method = parts.method.clone();
        match (method.as_str(), route) {
            ("GET", "object") => objects::download(&client, &parts).await,
            ("POST", "zip") => {
                let form = read_body(body, BODY_BYTES_MAX).await?;
                let form = FormValues::parse(&String::from_utf8_lossy(&form));
                if !session.has_csrf_token(form.get("csrf").unwrap_or_default().as_bytes()) {
                    return Err(wrong_csrf_token());
                }
                archive::download(client, &form)
            }
            _ if !has_csrf_header(session, &parts) => Err(wrong_csrf_token()),
            (_, "request") => bridge::forward(&client, parts, body).await,
            ("POST", "permissions") => {
                let queries: Vec<DecisionQuery> = read_json(body, BODY_BYTES_MAX).await?;
                permissions::check_all(&client, &queries).await
            }
            ("POST", "policy-check") => {
                Ok(permissions::validate(&read_json(body, BODY_BYTES_MAX).await?))
            }
            ("POST", "share") => {
                let form = read_json(body, BODY_BYTES_MAX).await?;
                objects::share(&client, &form, session.expires_at).await
            }
            ("POST", "anonymous-status") => {
                let anonymous = UserClient::new(&self.config, UserKeys::default(), &parts);
                objects::status(&anonymous, &read_json(body, BODY_BYTES_MAX).await?).await
            }
            ("GET", "hub-repository") => hub::describe_repository(&client, &parts).await,
            ("GET", "hub-files") => hub::list_files(&client, &parts).await,
            ("POST", "hub-revisions") => {
                hub::change_revision(client, read_json(body, BODY_BYTES_MAX).await?).await
            }
            ("POST", "hub-token") => hub::issue_token(&read_json(body, BODY_BYTES_MAX).await?),
            ("GET", "health") => overview::headline(&client).await,
            ("GET", "overview") => overview::describe(&client, &self.history).await,
            _ => Err(not_found()),
        }
    }

    /// Describes the request's session, after checking that its key is still valid.
    async fn describe_session(&self, parts: &Parts) -> ConsoleResponse {
        let Ok(session) = self.sessions.find(&parts.headers).await else {
            return self.session_response(None);
        };
        let client = UserClient::new(&self.config, session.keys.clone(), parts);
        if sign_in::identify(&client).await.is_err_and(|error| error.status.is_client_error()) {
            let mut response = self.session_response(None);
            self.sessions.clear_cookie(response.headers_mut());
            return response;
        }
        self.session_response(Some(&session))
    }

    fn session_response(&self, session: Option<&BrowserSession>) -> ConsoleResponse {
        json_response(&self.session_state(session))
    }

    fn session_state(&self, session: Option<&BrowserSession>) -> Value {
        let config = &self.config;
        let session = session.map(|session| {
            json!({
                "user": session.user,
                "account": session.account.as_ref().unwrap_or(&session.user),
                "is_sso": session.openid.is_some(),
                "access_key": session.keys.access_key,
                "is_root": session.keys.access_key == config.gateway.users().root(),
                "is_temporary": session.keys.token.is_some(),
                "csrf_token": session.csrf_token,
                "public_url": config.public_url,
                "s3_port": config.s3_port,
                "is_tls": config.is_tls,
                "region": config.region,
                "hub_bucket": config.hub_bucket,
                "version": env!("CARGO_PKG_VERSION"),
            })
        });
        let providers = self.openid.buttons();
        json!({
            "session": session,
            "has_ldap": config.gateway.ldap().is_some(),
            "has_openid": !providers.is_empty(),
            "providers": providers,
        })
    }

    async fn sign_out(&self, parts: &Parts) -> ConsoleResult {
        // This also works for a session that the node cannot check at the moment.
        let session = self.sessions.read(&parts.headers)?;
        if !has_csrf_header(&session, parts) {
            return Err(wrong_csrf_token());
        }
        let mut response = match self.end_session(&session).await {
            Ok(url) => {
                let mut state = self.session_state(None);
                state["sign_out_url"] = url.into();
                json_response(&state)
            }
            Err(error) => {
                tracing::warn!(user = session.user, "console sign-out: {}", error.message);
                error.into_response()
            }
        };
        self.sessions.clear_cookie(response.headers_mut());
        Ok(response)
    }

    /// Ends a session, and returns the URL that also ends it at its identity provider.
    async fn end_session(&self, session: &BrowserSession) -> ConsoleResult<Option<String>> {
        self.sessions.end(session).await?;
        match self.sessions.load_tokens(session.clone()).await?.openid {
            Some(openid) => self.openid.sign_out_url(&openid).await,
            None => Ok(None),
        }
    }
}

fn has_csrf_header(session: &BrowserSession, parts: &Parts) -> bool {
    let token = parts.headers.get(CSRF_HEADER).map(HeaderValue::as_bytes);
    token.is_some_and(|token| session.has_csrf_token(token))
}

fn wrong_csrf_token() -> ConsoleError {
    let message = "the request lacks this session's CSRF token; reload the page";
    ConsoleError::new(StatusCode::FORBIDDEN, "InvalidCsrfToken", message)
}

fn not_found() -> ConsoleError {
    let message = "this is the web console's port; S3 clients must use the S3 port";
    ConsoleError::new(StatusCode::NOT_FOUND, "NotFound", message)
}
