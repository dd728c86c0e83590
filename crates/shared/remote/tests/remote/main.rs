//! The clients on a network in memory: no socket is opened and no name is looked up.

mod endpoints;
mod network;
mod pool;
mod proxy;
mod regions;
