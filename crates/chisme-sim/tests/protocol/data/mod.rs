//! The data that members exchange: tags, services and messages.

mod pubsub;
mod tags_and_services;
