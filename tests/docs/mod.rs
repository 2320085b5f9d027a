//! The examples and requests that the documentation shows.

mod examples;
mod http_requests;
