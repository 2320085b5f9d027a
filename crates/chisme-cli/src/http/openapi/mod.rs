//! Generates `openapi.json` from the handlers and their types, and checks the committed file. Only
//! tests compile this.
//!
//! After an API change, `UPDATE_EXPECT=1 cargo test --lib openapi` regenerates the file. The doc
//! comments of handlers and fields become its descriptions.

pub(crate) mod responses;

use std::collections::BTreeSet;

use utoipa::OpenApi;

use super::handlers::{events, keys, leaders, members, messages, reload, services, status, tags};
use super::{prometheus_sd, router};
use crate::api::leaders::{Action, Role};
use crate::api::status::Problem;
use crate::consul::api::{self, agent, catalog, health};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "chisme agent",
        version = "1",
        description = "Cluster members, services and health, for programs in any language.\n\n\
            The agent serves this API on its Unix socket and on the `--http` address. On the `--http` address, only GET requests \
            are allowed unless the agent runs with `--http-write true`. With `--http-token-file`, writes and \
            message subscriptions need a token in `X-Consul-Token`, `Authorization: Bearer` or `?token=`. Without that file, \
            they are only accepted between two loopback addresses. Later versions may add paths and fields, but do not change \
            existing ones: ignore unknown fields.\n\n\
            The agent also serves more of the Consul API: see the Consul migration guide.",
    ),
    paths(
        status::page,
        status::ready,
        status::metrics,
        router::description,
        status::health,
        status::status,
        members::members,
        members::nodes,
        members::connect,
        members::ping,
        members::forget,
        members::refresh,
        reload::reload,
        members::leave,
        events::events,
        messages::messages,
        messages::publish,
        services::services,
        services::instances,
        services::health,
        services::register,
        services::set_status,
        services::deregister,
        leaders::jobs,
        leaders::candidacy,
        tags::tags,
        tags::set_tags,
        tags::change_tags,
        keys::keys,
        keys::add_key,
        keys::use_key,
        keys::revoke_key,
        prometheus_sd::targets,
        prometheus_sd::targets_of_service,
        agent::itself,
        catalog::service_names,
        catalog::service_instances,
        health::service,
        health::any_state,
    ),
    components(schemas(Problem, Action, Role))
)]
struct Api;

/// Returns the OpenAPI document with its tags and operation IDs removed. utoipa derives both from
/// module and function names, so keeping them would let an internal rename break users' generated
/// clients.
fn description() -> utoipa::openapi::OpenApi {
    let mut description = Api::openapi();
    for path in description.paths.paths.values_mut() {
        let methods =
            [&mut path.get, &mut path.put, &mut path.post, &mut path.patch, &mut path.delete];
        for operation in methods.into_iter().flatten() {
            operation.tags = None;
            operation.operation_id = None;
        }
    }
    description
}

#[test]
fn committed_file_is_up_to_date() {
    let generated = description().to_pretty_json().expect("JSON") + "\n";
    expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/openapi.json")]
        .assert_eq(&generated);
}

#[test]
fn every_path_is_described() {
    let described = Api::openapi().paths.paths.into_keys();
    let routes = router::routes().into_iter().chain(api::described_routes()).collect();
    assert_eq!(BTreeSet::from_iter(router::paths(routes)), described.collect());
}
