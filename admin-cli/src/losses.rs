//! Lists the keys that a command will give up, before the command changes anything (INV-ACCEPT-3).
//!
//! A command continues even if its keys cannot be listed, because the command may be the only way
//! to recover. The output then says why the names are missing.

use std::{collections::BTreeSet, io::Write as _, time::Duration};

use clap::Args;
use holdfast_preflight::text::printable;
use holdfast_types::view::{LossKind, LossPage, LossView};
use serde_json::{Value, json};

use crate::{
    client::{ApiRoute, AsJson, Client, ClientError, routes},
    confirm::is_confirmed,
};

/// The time limit for a page, which may have to wait for hung drives.
const PAGE_TIME: Duration = Duration::from_secs(120);

/// The options of the commands that list what they would give up.
#[derive(Args, Clone, Copy)]
pub(crate) struct LossOptions {
    /// List what would be given up, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Do not list the keys first, which takes long if there are very many objects.
    #[arg(long)]
    no_list: bool,
}

impl LossOptions {
    /// Options that skip the prompt, for a command that is confirmed by a flag of its own.
    pub(crate) const fn confirmed(dry_run: bool) -> Self {
        Self { dry_run, yes: true, no_list: false }
    }
}

/// When a command without `--yes` asks for confirmation. Without a terminal, it fails instead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LossPrompt {
    /// Always.
    Always,
    /// If anything was listed, or could not be listed.
    IfListed,
}

/// What one command gives up. Keys are printed as their pages arrive, except in a dry run with
/// `--json`.
pub(crate) struct LossList {
    options: LossOptions,
    json: bool,
    count: u64,
    /// Kept only for the JSON output.
    keys: Vec<LossView>,
    unnamed: Vec<String>,
    /// Whether a request for the list has failed.
    has_failed: bool,
    /// The buckets and keys that are known to be unreadable, and that no page has listed yet.
    suspects: BTreeSet<(String, String)>,
}

impl LossList {
    pub(crate) const fn new(options: LossOptions, json: bool) -> Self {
        Self {
            options,
            json,
            count: 0,
            keys: Vec::new(),
            unnamed: Vec::new(),
            has_failed: false,
            suspects: BTreeSet::new(),
        }
    }

    /// Adds the keys from all pages of `route`.
    pub(crate) async fn add(
        &mut self,
        client: &Client,
        route: &ApiRoute<AsJson<LossPage>>,
        query: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        if self.options.no_list {
            return self.add_unnamed("the keys are not listed, because of --no-list");
        }
        match self.add_pages(client, route, query).await {
            Err(error)
                if !matches!(error, ClientError::Output(_) | ClientError::Interrupted(_)) =>
            {
                self.add_failure(&format!("cannot list all keys: {error}"))
            }
            outcome => outcome,
        }
    }

    /// Adds the versions that the command gives up in one erasure set. The route `set/losses`
    /// defines `scope` and `drives`.
    pub(crate) async fn add_set(
        &mut self,
        client: &Client,
        set: u32,
        scope: &str,
        drives: &str,
    ) -> Result<(), ClientError> {
        let set = set.to_string();
        let query = [("set", &*set), ("scope", scope), ("drives", drives)];
        self.add(client, routes::SET_LOSSES, &query).await
    }

    /// Notes keys that could not be read. The pages of a `losses` route list such keys only once
    /// their drives have recorded the corruption.
    pub(crate) fn suspect(&mut self, keys: impl Iterator<Item = (String, String)>) {
        self.suspects.extend(keys);
    }

    /// Adds the suspected keys that no page has listed.
    pub(crate) fn add_suspects(&mut self) -> Result<(), ClientError> {
        for (bucket, key) in std::mem::take(&mut self.suspects) {
            let version = String::new();
            self.add_key(LossView { bucket, key, version, outcome: LossKind::MaybeLost })?;
        }
        Ok(())
    }

    /// Adds a note about possible losses that cannot be listed by key. `text` gives the reason.
    pub(crate) fn add_unnamed(&mut self, text: &str) -> Result<(), ClientError> {
        if self.unnamed.iter().any(|known| known == text) {
            return Ok(());
        }
        self.unnamed.push(text.to_owned());
        self.show(&format!("not listed: {text}"))
    }

    /// Like [`Self::add_unnamed`], for a failed request. A dry run then exits with code 1.
    pub(crate) fn add_failure(&mut self, text: &str) -> Result<(), ClientError> {
        self.has_failed = true;
        self.add_unnamed(text)
    }

    /// The result of a dry run, whose only work is the list.
    pub(crate) fn end_dry_run(&self, output: String) -> Result<String, ClientError> {
        let output = self.attach_to(output);
        if self.has_failed { Err(ClientError::PartlyDone(output)) } else { Ok(output) }
    }

    /// Awaits `action` and returns the command's output. Depending on `prompt`, it first prints
    /// `effect` and asks for confirmation. A dry run only returns the key count and `effect`.
    pub(crate) async fn carry_out(
        self,
        effect: &str,
        prompt: LossPrompt,
        action: impl Future<Output = Result<String, ClientError>>,
    ) -> Result<String, ClientError> {
        let summary = format!("Keys listed: {}. {effect}", self.count);
        if self.options.dry_run {
            return self.end_dry_run(summary);
        }
        let has_loss = self.count > 0 || !self.unnamed.is_empty();
        if prompt == LossPrompt::Always || has_loss {
            self.show(&summary)?;
            if !self.options.yes && !is_confirmed() {
                return Err(ClientError::NotConfirmed);
            }
        }
        Ok(self.attach_to(action.await?))
    }

    /// Adds the fields `keys` and `unnamed` to a command's output, if `--json` was given.
    pub(crate) fn attach_to(&self, output: String) -> String {
        if !self.json {
            return output;
        }
        let object = serde_json::from_str(&output).ok().filter(Value::is_object);
        let mut object = object.unwrap_or_else(|| json!({ "message": output }));
        object["keys"] = json!(self.keys);
        object["unnamed"] = json!(self.unnamed);
        format!("{object:#}")
    }

    async fn add_pages(
        &mut self,
        client: &Client,
        route: &ApiRoute<AsJson<LossPage>>,
        query: &[(&str, &str)],
    ) -> Result<(), ClientError> {
        let client = client.at(client.endpoint())?.with_timeout(PAGE_TIME);
        let mut next = Some(String::new());
        while let Some(marker) = next {
            let query = [query, &[("marker", marker.as_str())]].concat();
            let mut page = client.call(route, &query).await?;
            // All parts of a multipart upload are listed under the same name, so show it once.
            page.keys.dedup();
            page.keys.into_iter().try_for_each(|loss| self.add_key(loss))?;
            next = page.next;
            // Any page can add new notes, because different drives may respond for each page.
            page.unnamed.iter().try_for_each(|text| self.add_unnamed(text))?;
        }
        Ok(())
    }

    fn add_key(&mut self, loss: LossView) -> Result<(), ClientError> {
        self.show(&describe_loss(&loss))?;
        self.suspects.remove(&(loss.bucket.clone(), loss.key.clone()));
        self.count += 1;
        self.keys.extend(self.json.then_some(loss));
        Ok(())
    }

    /// Prints one line of the list. In a dry run it goes to standard output, or nowhere with
    /// `--json`. Otherwise it goes to standard error, before the prompt.
    fn show(&self, text: &str) -> Result<(), ClientError> {
        match (self.options.dry_run, self.json) {
            (true, true) => Ok(()),
            (true, false) => Ok(writeln!(std::io::stdout(), "{}", printable(text))?),
            (false, _) => {
                writeln!(std::io::stderr(), "{}", printable(text)).map_err(ClientError::Interrupted)
            }
        }
    }
}

/// Describes a loss in one line. An object's key is escaped, so that it can neither fake a line nor
/// control a terminal.
pub(crate) fn describe_loss(loss: &LossView) -> String {
    let outcome = match loss.outcome {
        LossKind::Lost => "lost",
        LossKind::Reverted => "reverted",
        LossKind::ChangeLost => "change lost",
        LossKind::MaybeDeleted => "maybe deleted",
        LossKind::Renamed => "renamed",
        LossKind::Deleted => "deleted",
        LossKind::MaybeLost => "maybe lost or reverted",
        LossKind::Unreadable => "unreadable",
        LossKind::NotSent => "not sent",
    };
    let name = match (loss.bucket.as_str(), loss.key.as_str()) {
        ("", record) => record.to_owned(),
        (bucket, "") => format!("bucket {bucket}"),
        (bucket, key) => format!("{bucket}/{}", key.escape_debug()),
    };
    match loss.version.as_str() {
        "" => format!("{outcome}: {name}"),
        version => format!("{outcome}: {name} (version {version})"),
    }
}
