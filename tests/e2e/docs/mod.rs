//! The examples and requests that the documentation shows.

mod book;
mod examples;
