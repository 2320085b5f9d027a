//! Tests in virtual time, of the protocol and of the simulator's engine. They share one binary to
//! reduce link time.

mod conversations; // recorded exchanges of datagrams
mod data; // tags, services, messages and leases
mod detection; // crashes, freezes and packet loss
mod engine; // the simulator itself: faults, scenario files and sweeps
mod fixtures;
mod membership; // joining, leaving, restarts and partitions
mod security; // forged, replayed and malformed datagrams
