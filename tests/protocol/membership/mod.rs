//! How members join, restart and leave, and how views converge after faults.

mod addresses;
mod anti_entropy;
mod bootstrap;
mod churn;
mod clock_skew;
mod connect_and_ping;
mod handover;
mod idle_traffic;
mod join_rejection;
mod leave;
mod member_limit;
mod name_conflict;
mod old_cluster;
mod partition;
mod random_faults;
mod restart;
mod right_cluster;
mod stale_datagrams;
mod tombstones;
