//! `adminctl cache path`: gets a model as a directory from this machine's cache.

use std::{fs, io::Write as _, path::Path, sync::Mutex};

use clap::Args;
use holdfast_hub_format::HubToken;
use holdfast_model_client::{
    ModelClient, ModelCredentials, ModelDirectory, ModelProgress, ModelSource,
};
use holdfast_remote::{HttpClient, s3::ServerRole};
use serde_json::json;

use crate::{
    client::{
        ClientError,
        transport::{AdminHost, open_connector},
    },
    hub::PatternArgs,
    progress_bar::ProgressBar,
    tables::{bytes, print},
};

#[derive(Args)]
pub(crate) struct CachePathArgs {
    /// ORG/NAME[@REVISION] for a model of the hub, or s3://BUCKET/PREFIX.
    model: ModelSource,
    #[command(flatten)]
    selection: PatternArgs,
    /// Print the value for HF_HUB_CACHE instead, with which the model loads by name and offline.
    #[arg(long)]
    hub_cache: bool,
    /// The numeric ID of the user who loads the model. The default is your own.
    #[arg(long, value_name = "UID")]
    reader: Option<u32>,
    /// Let every user of this machine who knows the path read the model.
    #[arg(long, conflicts_with = "reader")]
    any_reader: bool,
}

/// The options that all commands have.
pub(crate) struct CacheCaller<'a> {
    pub(crate) host: AdminHost,
    pub(crate) endpoint: &'a str,
    pub(crate) ca: Option<&'a Path>,
    /// The access key, the secret key and the session token.
    pub(crate) keys: [Option<String>; 3],
}

pub(crate) async fn run(
    caller: CacheCaller<'_>,
    args: &CachePathArgs,
    json: bool,
) -> Result<String, ClientError> {
    let is_of_hub = matches!(args.model, ModelSource::Hub { .. });
    if args.hub_cache && !is_of_hub {
        let why = "--hub-cache needs a model of the hub, not an s3:// prefix";
        return Err(ClientError::InvalidArguments(why.to_owned()));
    }
    let CacheCaller { host, endpoint, ca, keys } = caller;
    let http =
        HttpClient::new(open_connector(ca, ServerRole::Destination).with_network(host.network));
    let own_uid = rustix::process::geteuid().as_raw();
    let reader = (!args.any_reader).then_some(args.reader.unwrap_or(own_uid));
    let client =
        ModelClient::new(http, endpoint, choose_credentials(keys, is_of_hub)?, host.clock)?;
    let directory = wait(&client.with_reader(reader), args).await?;
    if reader.is_none_or(|uid| uid == own_uid) {
        check_readable(&directory)?;
    }
    if reader.is_some() && !directory.is_private {
        let note =
            "the cache's file system has no ACLs, so any user who learns the path can read it";
        let _ = writeln!(std::io::stderr(), "note: {note}");
    }
    let ModelDirectory { path, hub_cache, commit, .. } = &directory;
    let shown = hub_cache.as_ref().filter(|_| args.hub_cache).unwrap_or(path);
    let view = json!({ "path": path, "hub_cache": hub_cache, "commit": commit });
    print(json, &view, || shown.display().to_string())
}

/// adminctl's own key, or else the credentials that the loader would use.
fn choose_credentials(
    mut keys: [Option<String>; 3],
    is_of_hub: bool,
) -> Result<ModelCredentials, ClientError> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if keys[..2].iter().all(Option::is_none) {
        let token = variable("HF_TOKEN").filter(|it| is_of_hub && it.starts_with(HubToken::PREFIX));
        if let Some(token) = token {
            return Ok(ModelCredentials::Token(token));
        }
        keys = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(variable);
    }
    match keys {
        [Some(access_key), Some(secret_key), token] => {
            let session_token = token.filter(|token| !token.is_empty());
            Ok(ModelCredentials::Key { access_key, secret_key, session_token })
        }
        [None, None, _] => Ok(ModelCredentials::Anonymous),
        _ => Err(ClientError::InvalidArguments(
            "only one of the access key and the secret key is set".to_owned(),
        )),
    }
}

/// Shows the progress until the directory is whole.
async fn wait(client: &ModelClient, args: &CachePathArgs) -> Result<ModelDirectory, ClientError> {
    let state = Mutex::new((ProgressBar::default(), None));
    let show = |progress: Option<ModelProgress>, is_over: bool| {
        let Ok(mut state) = state.lock() else { return };
        let (bar, last) = &mut *state;
        *last = progress.or(*last);
        let Some(ModelProgress { done_bytes, total_bytes }) = *last else { return };
        let percent = done_bytes.saturating_mul(100).checked_div(total_bytes).unwrap_or(0).min(100);
        let line = format!("{percent} %, {} of {}", bytes(done_bytes), bytes(total_bytes));
        bar.show(percent, &line, is_over);
    };
    let patterns = args.selection.patterns();
    let outcome = client.directory(&args.model, &patterns, &|it| show(Some(it), false)).await;
    let last = state.lock().ok().and_then(|state| state.1).filter(|_| outcome.is_ok());
    show(last.map(|it| ModelProgress { done_bytes: it.total_bytes, ..it }), true);
    Ok(outcome?)
}

fn check_readable(directory: &ModelDirectory) -> Result<(), ClientError> {
    fs::read_dir(&directory.path).map(drop).map_err(|why| {
        ClientError::Hub(format!(
            "the cache has the model, but this process cannot open it in {}: {why}; use the cache \
             of this machine, let your user enter the parents of that directory (chmod o+x), and \
             mount it into a container at the same path",
            directory.root.display()
        ))
    })
}
