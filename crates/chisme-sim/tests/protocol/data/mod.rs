//! The data that members exchange: tags, services and messages.

mod fixtures;
mod gaps;
mod missed;
mod publishing;
mod pubsub;
mod tags_and_services;
