//! Bucket notifications: rules, the JSON of events, and the targets that receive them.
//!
//! Owns every connection to a webhook, Kafka or NATS. A client may send an event again on a new
//! connection, but storing events and retrying failed deliveries is the job of the engine's feed.
//!
//! | module | holds |
//! |---|---|
//! | [`rules`] | event names, and the rules of a bucket |
//! | [`event`] | an event, and its JSON in MinIO's and S3's format |
//! | [`settings`] | the names and settings of targets, and in `spellings` their other forms |
//! | [`syntax`] | settings as `mc admin config` and the environment write them |
//! | [`target`] | a target with its connection and counters |
//! | `webhook`, `kafka`, `nats`, `jetstream` | the clients, and in `delivery` what they share |

mod delivery;
pub mod event;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod jetstream;
mod kafka;
mod nats;
pub mod rules;
pub mod settings;
mod spellings;
pub mod syntax;
pub mod target;
mod webhook;
