//! The responses that several operations share, as `openapi.json` describes them.

#![expect(dead_code, reason = "utoipa only reads the definitions of these types")]

use std::collections::BTreeMap;

use utoipa::IntoResponses;
use utoipa::openapi::{Content, ObjectBuilder, RefOr, Response, ResponseBuilder, Type};

use crate::api::status::Problem;

/// The response to a successful change. Implemented by hand, because utoipa cannot derive a schema
/// for a `null` body.
pub(crate) struct Done;

impl IntoResponses for Done {
    fn responses() -> BTreeMap<String, RefOr<Response>> {
        let null = Content::new(Some(ObjectBuilder::new().schema_type(Type::Null)));
        let response = ResponseBuilder::new()
            .description("The change was applied")
            .content("application/json", null);
        BTreeMap::from([("200".to_owned(), response.build().into())])
    }
}

/// The request body does not match the schema.
#[derive(IntoResponses)]
#[response(status = 400)]
pub(crate) struct Malformed(Problem);

/// A parameter is invalid. The error message has the details.
#[derive(IntoResponses)]
#[response(status = 400)]
pub(crate) struct BadQuery(Problem);

/// The request is not allowed on this address, lacks a valid token, or comes from a web page.
#[derive(IntoResponses)]
#[response(status = 403)]
pub(crate) struct Forbidden(Problem);

/// There is no such local service, or no such member.
#[derive(IntoResponses)]
#[response(status = 404)]
pub(crate) struct NotFound(Problem);

/// Another program holds this service on this node, or the service is registered without a lease.
/// With `Retry-After`, the agent does not know yet whether that program still runs.
#[derive(IntoResponses)]
#[response(status = 409)]
pub(crate) struct Held(Problem);

/// A value is invalid. The error message has the details.
#[derive(IntoResponses)]
#[response(status = 422)]
pub(crate) struct Invalid(Problem);

/// The listener has no room for this blocking query.
#[derive(IntoResponses)]
#[response(status = 429)]
pub(crate) struct TooManyQueries(Problem);

/// The node has stopped, or is temporarily unable to handle the request.
#[derive(IntoResponses)]
#[response(status = 503)]
pub(crate) struct Unavailable(Problem);

/// The change has taken effect, but the agent could not save it for its next start yet.
#[derive(IntoResponses)]
#[response(status = 507)]
pub(crate) struct NotSaved(Problem);
