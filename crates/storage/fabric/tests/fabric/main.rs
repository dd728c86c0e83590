//! Remote drives behave like local ones, and only authenticated peers can reach them. The tests run
//! a real server and client over loopback TCP, mostly with a test double as the node.

mod double;
mod rig;

mod calls;
mod conformance;
mod faults;
mod large_packets;
mod read_commands;
mod read_streams;
mod runtimes;
mod streams;
mod unauthenticated;
