//! Tests for the data that members exchange: tags, services, messages and votes.

mod catch_up;
mod fixtures;
mod gaps;
mod large_records;
mod leases;
mod member_records;
mod missed;
mod publishing;
mod pubsub;
mod tags_and_services;
