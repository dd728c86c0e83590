//! Checks a destination before it is stored, with requests that create no objects.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::api::ListUploads;
use holdfast_remote::s3::{
    CallBody, CallError, ErrorDocument, PooledClient, S3Call, XmlElement, expect_root,
};
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use holdfast_types::replica;
use http::{HeaderMap, Method, StatusCode};

use crate::{minio::cluster::uuid, operations::Admin};

/// The time limit for probing one endpoint. It is longer than the timeout for connecting, and
/// shorter than the time that `adminctl` waits for the response.
const TIMEOUT: Duration = Duration::from_secs(20);

const IS_SOURCE: &str = "this is the source bucket itself; choose another bucket";

const NOT_S3: &str = "the server does not respond like S3; check the port, and http or https";

const NO_REPLICAS: &str = "the server does not accept replicas, as only MinIO and Holdfast do; \
                           `adminctl replicate mirror` works with any server";

/// Returns the destination with its kind and remote IDs, or the cause and fix of its failure.
/// Listings and test writes use only the remote keys for `prefix`, because the access key may be
/// limited to them.
pub(super) async fn probe(
    admin: &Admin,
    destination: RemoteDestination,
    prefix: &str,
    needs_lock: bool,
) -> Result<RemoteDestination, String> {
    let checks = destination.endpoints.iter().map(|endpoint| {
        let single = RemoteDestination { endpoints: vec![endpoint.clone()], ..destination.clone() };
        probe_endpoint(admin, single, prefix, needs_lock)
    });
    let mut found = try_join_all(checks.collect::<Vec<_>>()).await?;
    found.dedup();
    let [RemoteIdentity { kind, cluster, bucket_id }] = <[_; 1]>::try_from(found)
        .map_err(|_| "the endpoints belong to different clusters; add each on its own")?;
    Ok(RemoteDestination {
        kind,
        remote_cluster: cluster,
        remote_bucket_id: bucket_id,
        ..destination
    })
}

#[derive(Default, PartialEq)]
struct RemoteIdentity {
    kind: DestinationKind,
    cluster: String,
    bucket_id: String,
}

async fn probe_endpoint(
    admin: &Admin,
    destination: RemoteDestination,
    prefix: &str,
    needs_lock: bool,
) -> Result<RemoteIdentity, String> {
    let url = destination.url();
    let check = async {
        let client =
            holdfast_replication::connect(&admin.destinations, &destination, &admin.clock)?;
        let nonce = format!("{:032x}", admin.random.next_u128());
        let probe =
            EndpointProbe { client, prefix: destination.remote_key(prefix), destination, nonce };
        match probe.destination.kind {
            DestinationKind::Mirror => probe.check_mirror(admin).await,
            _ => probe.check_replica(needs_lock).await,
        }
    };
    let outcome = tokio::time::timeout(TIMEOUT, check).await;
    let outcome = outcome.unwrap_or_else(|_| Err(format!("no response within {TIMEOUT:?}")));
    outcome.map_err(|why| format!("cannot replicate to {url}: {why}"))
}

struct EndpointProbe {
    client: PooledClient,
    destination: RemoteDestination,
    prefix: String,
    /// A random value from which the names of a nonexistent key and version are built.
    nonce: String,
}

impl EndpointProbe {
    async fn check_replica(&self, needs_lock: bool) -> Result<RemoteIdentity, String> {
        let reply = self.send(self.bucket_call().query("versioning", "")).await?;
        let versioning = reply.document("VersioningConfiguration", "s3:GetBucketVersioning")?;
        if versioning.text_of("Status") != "Enabled" {
            let fix = "enable it with `mc version enable`, or use `adminctl replicate mirror`";
            return Err(format!("versioning is not enabled on that bucket; {fix}"));
        }
        let identity = self.try_replica_writes().await?;
        let list = self.list_call().query("versions", "");
        self.send(list).await?.document("ListVersionsResult", "s3:ListBucketVersions")?;
        if needs_lock {
            let reply = self.send(self.bucket_call().query("object-lock", "")).await?;
            if reply.status == StatusCode::NOT_FOUND {
                return Err("the source has object lock, so that bucket needs it too".to_owned());
            }
            reply.document("ObjectLockConfiguration", "s3:GetBucketObjectLockConfiguration")?;
        }
        Ok(identity)
    }

    /// Sends a replica delete and a replica write as *trials*, with a header that asks the server
    /// only to check them. The delete comes first, because it does no harm if the server ignores
    /// that header.
    async fn try_replica_writes(&self) -> Result<RemoteIdentity, String> {
        let mut identity = RemoteIdentity { kind: DestinationKind::Minio, ..Default::default() };
        let trials = [(Method::DELETE, "s3:ReplicateDelete"), (Method::PUT, "s3:ReplicateObject")];
        for (method, action) in trials {
            let call = self.object_call(method).query("versionId", uuid(&self.nonce));
            let call = call.header(replica::REQUEST, "true").header(replica::CHECK, "true");
            let reply = self.send(call.header("x-amz-replication-status", "REPLICA")).await?;
            let bucket_id = reply.header(replica::BUCKET_ID);
            if bucket_id == self.destination.bucket_id {
                return Err(IS_SOURCE.to_owned());
            }
            if !bucket_id.is_empty() {
                let cluster = reply.header(replica::CLUSTER_ID);
                identity = RemoteIdentity { kind: DestinationKind::Holdfast, cluster, bucket_id };
            }
            match reply.status.as_u16() {
                _ if reply.code == replica::CHECK_PASSED => {}
                // Older releases of MinIO accept replicas, but have no trials.
                204 if reply.header("server") == "MinIO" => break,
                200..=299 | 400 | 404 | 501 => return Err(NO_REPLICAS.to_owned()),
                _ => return Err(reply.explain(action)),
            }
        }
        Ok(identity)
    }

    /// Starts and aborts a multipart upload, which proves that the access key may write. If the
    /// upload appears in the source bucket, the destination's address leads back to that bucket.
    async fn check_mirror(&self, admin: &Admin) -> Result<RemoteIdentity, String> {
        let list = self.list_call().query("list-type", "2");
        self.send(list).await?.document("ListBucketResult", "s3:ListBucket")?;
        let reply = self.send(self.object_call(Method::POST).query("uploads", "")).await?;
        let upload = reply.document("InitiateMultipartUploadResult", "s3:PutObject")?;
        let bucket = self.destination.bucket.clone();
        let list =
            ListUploads { bucket, prefix: self.key().into(), limit: 1, ..Default::default() };
        let own = admin.store.list_uploads(list).await;
        let abort = self.object_call(Method::DELETE).query("uploadId", upload.text_of("UploadId"));
        let reply = self.send(abort).await?;
        if !reply.status.is_success() {
            return Err(reply.explain("s3:AbortMultipartUpload"));
        }
        if !own.map_err(|error| error.to_string())?.uploads.is_empty() {
            return Err(IS_SOURCE.to_owned());
        }
        Ok(RemoteIdentity { kind: DestinationKind::Mirror, ..Default::default() })
    }

    fn key(&self) -> String {
        format!("{}holdfast-probe-{}", self.prefix, self.nonce)
    }

    fn bucket_call(&self) -> S3Call {
        S3Call::new(Method::GET, &format!("/{}", self.destination.remote_bucket))
    }

    fn list_call(&self) -> S3Call {
        self.bucket_call().query("max-keys", "1").optional("prefix", &self.prefix)
    }

    fn object_call(&self, method: Method) -> S3Call {
        S3Call::new(method, &format!("/{}/{}", self.destination.remote_bucket, self.key()))
    }

    async fn send(&self, call: S3Call) -> Result<ProbeReply, String> {
        let empty = || CallBody::Whole(Bytes::new());
        // Reads use `send`, which learns the region from the body of an error. Writes use
        // `exchange`, which returns the headers of an error.
        let response = match call.is_read() {
            true => self.client.send(&call, empty()).await,
            false => self.client.exchange(&call, empty()).await,
        };
        match response {
            Ok(response) => {
                let (head, body) = response.into_parts();
                let body = self.client.read_whole(body).await.map_err(|it| it.to_string())?;
                let ErrorDocument { code, message, .. } = ErrorDocument::read(head.status, &body);
                Ok(ProbeReply { status: head.status, headers: head.headers, body, code, message })
            }
            Err(CallError::Refused { status, code, message, .. }) => {
                Ok(ProbeReply { status, code, message, ..ProbeReply::default() })
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

#[derive(Default)]
struct ProbeReply {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    /// The error code, or else the status.
    code: String,
    message: String,
}

impl ProbeReply {
    fn header(&self, name: &str) -> String {
        self.headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned()
    }

    /// The XML of a successful response to a request that needs `action`.
    fn document(&self, root: &str, action: &str) -> Result<XmlElement, String> {
        if !self.status.is_success() {
            return Err(self.explain(action));
        }
        expect_root(&self.body, root).map_err(|_| NOT_S3.to_owned())
    }

    fn explain(&self, action: &str) -> String {
        let Self { status, code, message, .. } = self;
        match code.as_str() {
            "NoSuchBucket" => "that bucket does not exist; create it first".to_owned(),
            "InvalidAccessKeyId" => "the destination does not know the access key".to_owned(),
            "SignatureDoesNotMatch" => "the secret key is wrong".to_owned(),
            "AccessDenied" => format!("the key needs {action} at the destination ({message:.300})"),
            _ if code == status.as_str() && !status.is_server_error() => {
                format!("{NOT_S3} (it returned {status})")
            }
            _ => format!("the destination returned {code:.60}: {message:.300}"),
        }
    }
}
