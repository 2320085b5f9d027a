//! Several real agents: how they join, fail, leave and exchange data.

mod bootstrap;
mod clock_skew;
mod connect;
mod crash;
mod dns_seed_faults;
mod down_reasons;
mod fixtures;
mod freeze;
mod leave;
mod member_limit;
mod name_conflict;
mod packet_loss;
mod partition;
mod pubsub;
mod readiness;
mod restart;
mod tags_and_services;
