//! The data that members exchange: tags, services, messages and votes.

mod fixtures;
mod gaps;
mod leases;
mod missed;
mod publishing;
mod pubsub;
mod tags_and_services;
