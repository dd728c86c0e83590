//! `adminctl replicate`: the replication and mirroring of buckets.

pub(crate) mod add;
pub(crate) mod tables;
mod verify;

use std::time::Duration;

use clap::Subcommand;
use holdfast_types::view::DestinationView;

use self::add::{AddArgs, MirrorArgs};
use crate::{
    client::{Client, ClientError, routes},
    losses::{LossList, LossOptions, LossPrompt},
};

/// The time limit for removing a destination. The removal deletes the destination's backlog of
/// unsent changes, which may be large.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Subcommand)]
pub(crate) enum ReplicateCommand {
    /// Let an access key replicate into a bucket of this cluster. Run it at the destination.
    Allow {
        /// The bucket that receives replicas.
        bucket: String,
        /// The user or access key that the source signs with. Omit it to list the allowed keys.
        access_key: Option<String>,
        /// Take the permission away.
        #[arg(long, requires = "access_key")]
        revoke: bool,
    },
    /// Replicate a versioned bucket, with its existing versions, to Holdfast or MinIO.
    ///
    /// Set DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY to the destination's credentials.
    /// Repeat the command to change them or an option; omitted options keep their values.
    Add(AddArgs),
    /// Keep a copy of a bucket's current objects on any S3 server.
    ///
    /// Set DESTINATION_ACCESS_KEY and DESTINATION_SECRET_KEY to the destination's credentials.
    /// Repeat the command to change them or an option; omitted options keep their values.
    Mirror(MirrorArgs),
    /// List the destinations with their IDs, ARNs and settings.
    List {
        /// Only those of this bucket.
        bucket: Option<String>,
    },
    /// Show each destination's recovery point, backlog and failing keys.
    Status {
        /// Only those of this bucket.
        bucket: Option<String>,
    },
    /// Compare destinations with their source. Exits with 0 only if there are no differences.
    ///
    /// Clients may keep writing: a change that is still on its way is not a difference.
    Verify(verify::VerifyArgs),
    /// Compare both sides in the background, and send what the destination lacks.
    Resync {
        /// The source bucket.
        bucket: String,
        /// The destination's ID, ARN or URL. Defaults to all of the bucket's destinations.
        destination: Option<String>,
    },
    /// Let later deletes pass the versions that keep failing.
    ///
    /// The recovery point also stops waiting for those that are unreadable. If an unblocked version
    /// came from a rename, the destination loses the object's old name too.
    Unblock {
        /// The destination's ID.
        destination: String,
        /// The failing keys at the source. Later writes to them hold back deletes again.
        #[arg(value_name = "BUCKET/PREFIX")]
        path: String,
        /// Also let lifecycle rules delete the existing versions of these keys, even if the
        /// destination lacks them.
        #[arg(long)]
        expire: bool,
    },
    /// Remove a destination with its rules and its backlog, which is listed first. Its objects
    /// stay.
    Remove {
        /// The source bucket.
        bucket: String,
        /// The destination's ID, ARN or URL, if the bucket has several.
        destination: Option<String>,
        #[command(flatten)]
        options: LossOptions,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &ReplicateCommand,
    json: bool,
) -> Result<String, ClientError> {
    match command {
        ReplicateCommand::Add(arguments) => add::add(client, arguments, json).await,
        ReplicateCommand::Mirror(arguments) => add::mirror(client, arguments, json).await,
        ReplicateCommand::Verify(arguments) => verify::run(client, arguments, json).await,
        ReplicateCommand::List { bucket } => {
            show(client, bucket.as_deref(), json, tables::list).await
        }
        ReplicateCommand::Status { bucket } => {
            show(client, bucket.as_deref(), json, tables::status).await
        }
        ReplicateCommand::Allow { bucket, access_key: None, .. } => {
            let keys = client.fetch(routes::WRITERS, &[("bucket", bucket)], &()).await?;
            keys.show(json, |keys| match keys.is_empty() {
                true => format!("no key may replicate into {bucket}"),
                false => keys.join("\n"),
            })
        }
        ReplicateCommand::Allow { bucket, access_key: Some(key), revoke } => {
            let revoke = revoke.to_string();
            let query = [("bucket", &**bucket), ("access_key", key), ("revoke", &revoke)];
            client.call(routes::REPLICATION_ALLOW, &query).await
        }
        ReplicateCommand::Resync { bucket, destination } => {
            let query = selection(bucket, destination.as_deref());
            client.call(routes::REPLICATION_RESYNC, &query).await
        }
        ReplicateCommand::Unblock { destination, path, expire } => {
            let expire = expire.to_string();
            let query = [("destination", &**destination), ("path", path), ("expire", &expire)];
            client.call(routes::REPLICATION_UNBLOCK, &query).await
        }
        ReplicateCommand::Remove { bucket, destination, options } => {
            let client = client.at(client.endpoint())?.with_timeout(REMOVE_TIMEOUT);
            let query = selection(bucket, destination.as_deref());
            let mut losses = LossList::new(*options, json);
            losses.add(&client, routes::REPLICA_LOSSES, &query).await?;
            let effect =
                format!("Waiting and future changes of {bucket} will not reach the destination.");
            let send = client.call(routes::REPLICATION_REMOVE, &query);
            losses.carry_out(&effect, LossPrompt::Always, send).await
        }
    }
}

fn selection<'a>(bucket: &'a str, destination: Option<&'a str>) -> [(&'static str, &'a str); 2] {
    [("bucket", bucket), ("destination", destination.unwrap_or_default())]
}

async fn show(
    client: &Client,
    bucket: Option<&str>,
    json: bool,
    table: fn(&[DestinationView]) -> String,
) -> Result<String, ClientError> {
    let query = bucket.map(|name| ("bucket", name));
    let views = client.fetch(routes::REPLICATION, query.as_slice(), &()).await?;
    views.show(json, |views| match views.is_empty() {
        true => "no destinations; add one with `adminctl replicate add` or `mirror`".to_owned(),
        false => table(views),
    })
}
