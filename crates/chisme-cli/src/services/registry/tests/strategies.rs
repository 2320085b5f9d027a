//! Proptest strategies that generate random actions.

use chisme::ServiceStatus;
use proptest::collection::btree_map;
use proptest::prelude::{Just, Strategy, any};
use proptest::sample::select;
use proptest::{option, prop_oneof};

use super::{Action, Definition, File, Id, NODE, Request, TTL};
use crate::services::desired::check::Health;

fn a_service() -> impl Strategy<Value = Id> {
    select(&["db", "web"][..])
}

fn a_scope() -> impl Strategy<Value = Id> {
    prop_oneof![3 => a_service(), 1 => Just(NODE)]
}

fn a_status() -> impl Strategy<Value = ServiceStatus> {
    prop_oneof![3 => Just(ServiceStatus::Running), 1 => Just(ServiceStatus::Draining)]
}

fn a_health() -> impl Strategy<Value = Health> {
    select(&[Health::Passing, Health::Passing, Health::Warning, Health::Critical][..])
}

fn a_definition() -> impl Strategy<Value = Definition> {
    let parts = (0..2_u8, a_status(), any::<bool>());
    parts.prop_map(|(version, status, has_probe)| Definition { version, status, has_probe })
}

fn a_file() -> impl Strategy<Value = File> {
    let parts = (option::of(0..2_u8), btree_map(a_service(), a_definition(), 0..=2));
    parts.prop_map(|(zone, services)| File { zone, services })
}

fn a_request() -> impl Strategy<Value = Request> {
    prop_oneof![
        1 => option::of(0..3_u8).prop_map(Request::SetZone),
        1 => (a_service(), a_definition()).prop_map(|(id, new)| Request::Register(id, new)),
        3 => (a_service(), a_definition()).prop_map(|(id, new)| Request::Lease(id, new)),
        2 => (a_service(), a_status()).prop_map(|(id, new)| Request::SetStatus(id, new)),
        2 => a_service().prop_map(Request::Deregister),
        1 => (a_service(), 0..2_u8).prop_map(|(id, new)| Request::RegisterWithTtl(id, new)),
        1 => a_scope().prop_map(Request::AddTtlCheck),
        4 => (a_scope(), a_health()).prop_map(|(id, health)| Request::Heartbeat(id, health)),
        1 => a_scope().prop_map(Request::StartMaintenance),
        2 => a_scope().prop_map(Request::EndMaintenance),
        2 => a_file().prop_map(Request::Reload),
    ]
}

pub(super) fn an_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        20 => a_request().prop_map(Action::Request),
        4 => Just(Action::Repeat),
        6 => (a_service(), a_health()).prop_map(|(id, health)| Action::ProbeResult(id, health)),
        4 => select(&[1, TTL - 1, TTL][..]).prop_map(Action::Wait),
        1 => Just(Action::Leave),
        5 => option::of(a_file()).prop_map(Action::Restart),
        2 => Just(Action::Reboot),
        1 => Just(Action::FillDisk),
        2 => Just(Action::RepairDisk),
    ]
}
