//! The targets of bucket notifications: webhooks, Kafka and NATS.
