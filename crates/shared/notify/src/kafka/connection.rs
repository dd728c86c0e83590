//! One connection to a Kafka broker.
//!
//! If a batch exceeds a quota, the broker still stores it, and asks for a pause before the next
//! one. rskafka's client would send the stored batch again after each pause, so this module uses
//! only rskafka's protocol layer.

use std::{collections::BTreeMap, pin::Pin, time::Duration};

use rskafka::{
    client::{Credentials, SaslConfig},
    messenger::Messenger,
    protocol::{
        error::Error as KafkaError,
        messages::{
            MetadataRequest, MetadataRequestTopic, MetadataResponse, ProduceRequest,
            ProduceRequestPartitionData, ProduceRequestTopicData,
        },
        primitives::{Int16, Int32, NullableString, Records, String_},
        record::{
            ControlBatchOrRecords, Record, RecordBatch, RecordBatchCompression,
            RecordBatchTimestampType,
        },
    },
};
use tokio::{
    net::{TcpStream, ToSocketAddrs},
    time::{Sleep, sleep},
};
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use crate::delivery::{
    DeliveryError, DeliveryResult, OutgoingEvent, RESPONSE_TIMEOUT, TargetRoute, within,
};

/// Enough for the metadata of a topic with 100,000 partitions.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The time for the in-sync replicas to store a batch; less than `RESPONSE_TIMEOUT`.
const REPLICATION_MILLIS: i32 = 30_000;

/// The longest pause that a broker can ask for.
const THROTTLE_MILLIS_MAX: i32 = 600_000;

pub(super) struct KafkaConnection {
    messenger: Messenger<Either<TlsStream<TcpStream>, TcpStream>>,
    /// The broker reads no request until this pause ends.
    throttle: Option<Pin<Box<Sleep>>>,
}

impl KafkaConnection {
    pub(super) async fn open(
        route: &TargetRoute,
        host: &str,
        address: impl ToSocketAddrs,
    ) -> Result<Self, String> {
        let settings = &route.settings;
        let stream = TcpStream::connect(address).await.map_err(|error| error.to_string())?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let stream = match settings.requires_tls() {
            true => Either::Left(route.start_tls(host, stream).await?),
            false => Either::Right(stream),
        };
        let mut messenger = Messenger::new(stream, RESPONSE_BYTES_MAX, "holdfast".into());
        let versions = messenger.sync_versions().await;
        versions.map_err(|error| format!("{error}; check the port and the tls setting"))?;
        if settings.is_on("sasl") {
            let user = settings.text("sasl_username").to_owned();
            let credentials = Credentials::new(user, settings.text("sasl_password").to_owned());
            let config = match settings.text("sasl_mechanism") {
                "sha256" => SaslConfig::ScramSha256(credentials),
                "sha512" => SaslConfig::ScramSha512(credentials),
                _ => SaslConfig::Plain(credentials),
            };
            messenger.do_sasl(config).await.map_err(|error| format!("SASL failed: {error}"))?;
        }
        Ok(Self { messenger, throttle: None })
    }

    /// This request creates the topic, if the broker has `auto.create.topics.enable`.
    pub(super) async fn read_metadata(&self, topic: &str) -> Result<MetadataResponse, String> {
        let topics = Some(vec![MetadataRequestTopic { name: String_(topic.to_owned()) }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: None };
        let response = self.messenger.request(request).await;
        response.map_err(|error| format!("{error}; check the sasl settings"))
    }

    /// Sends one batch to each partition in `batches`, which maps partitions to indices into
    /// `events`. Returns one result for each partition, in the order of `batches`.
    pub(super) async fn produce(
        &mut self,
        topic: &str,
        events: &[OutgoingEvent],
        batches: &BTreeMap<usize, Vec<usize>>,
    ) -> Result<Vec<DeliveryResult>, String> {
        if let Some(pause) = self.throttle.take() {
            pause.await;
        }
        let request = produce_request(topic, events, batches);
        let sending = async { self.messenger.request(request).await.map_err(|it| it.to_string()) };
        let response = within(RESPONSE_TIMEOUT, sending).await?;
        if let Some(Int32(millis @ 1..)) = response.throttle_time_ms {
            let pause = Duration::from_millis(millis.min(THROTTLE_MILLIS_MAX) as u64);
            self.throttle = Some(Box::pin(sleep(pause)));
        }
        let replies = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        let errors: BTreeMap<_, _> = replies.map(|it| (it.index.0 as usize, it.error)).collect();
        let result = |partition: &usize| match errors.get(partition) {
            Some(None) => Ok(()),
            Some(Some(KafkaError::MessageTooLarge | KafkaError::RecordListTooLarge)) => {
                Err(DeliveryError::Rejected("an event exceeds max.message.bytes".to_owned()))
            }
            Some(Some(error)) => Err(DeliveryError::Unavailable(format!(
                "the broker returned {error} for partition {partition} of {topic}"
            ))),
            None => Err(DeliveryError::Unavailable("the broker omitted a partition".to_owned())),
        };
        Ok(batches.keys().map(result).collect())
    }
}

fn produce_request(
    topic: &str,
    events: &[OutgoingEvent],
    batches: &BTreeMap<usize, Vec<usize>>,
) -> ProduceRequest {
    let partitions = batches.iter().map(|(partition, indices)| ProduceRequestPartitionData {
        index: Int32(*partition as i32),
        records: Records(vec![record_batch(events, indices)]),
    });
    let name = String_(topic.to_owned());
    ProduceRequest {
        transactional_id: NullableString(None),
        // All in-sync replicas.
        acks: Int16(-1),
        timeout_ms: Int32(REPLICATION_MILLIS),
        topic_data: vec![ProduceRequestTopicData { name, partition_data: partitions.collect() }],
    }
}

/// `indices` is not empty.
fn record_batch(events: &[OutgoingEvent], indices: &[usize]) -> RecordBatch {
    let millis = |at: &usize| (events[*at].time_micros / 1000) as i64;
    let first_timestamp = millis(&indices[0]);
    let records = indices.iter().zip(0..).map(|(at, offset_delta)| Record {
        offset_delta,
        timestamp_delta: millis(at) - first_timestamp,
        key: Some(events[*at].path.clone().into_bytes()),
        value: Some(events[*at].json.to_vec()),
        headers: Vec::new(),
    });
    RecordBatch {
        records: ControlBatchOrRecords::Records(records.collect()),
        compression: RecordBatchCompression::NoCompression,
        timestamp_type: RecordBatchTimestampType::CreateTime,
        first_timestamp,
        max_timestamp: indices.iter().map(millis).fold(first_timestamp, i64::max),
        base_offset: 0,
        last_offset_delta: indices.len() as i32 - 1,
        // In these fields, -1 means none.
        partition_leader_epoch: -1,
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        is_transactional: false,
    }
}
