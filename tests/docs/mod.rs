//! The examples and requests that the documentation shows.

mod examples;
mod first_cluster;
mod http_requests;
