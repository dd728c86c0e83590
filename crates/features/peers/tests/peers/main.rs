//! Real machines, ports, fills and a real tracker, in memory and in virtual time. The addresses are
//! only names: no test opens a socket. `--nocapture` prints the figures.

mod aims;
mod faults;
mod fleet;
mod port;
mod store;
mod thousand;
mod tracker;
