//! Goal: a client cannot tell the cache from the store, except by its speed. Method: a real cache,
//! with a real disk, between a client and a mock of Holdfast or of MinIO on loopback.

mod caching;
mod directories;
mod directory_rig;
mod faults;
mod forwarding;
mod rig;
mod seeded;
mod store;
