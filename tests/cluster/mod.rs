//! Several real agents: how they join, fail, leave and exchange data.

mod bootstrap;
mod clock_skew;
mod connect;
mod crash;
mod dns_seed_faults;
mod name_conflict;
mod partition;
mod pubsub;
mod tags_and_services;
