//! The whole system on real Mesos. One program, so that Cargo links once, and tests run side
//! by side: each has its own Mesos cluster on its own addresses, and mostly waits.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod a_while;
mod adoption;
mod aged;
mod backup_trouble;
mod backups;
mod bad_input;
mod chaos;
mod cli;
mod corrupt;
mod crash_loop;
mod deploy;
mod disks;
mod emptied_volumes;
mod faults;
mod forming;
mod hostile_clients;
mod keys;
mod lost_agents;
mod lost_for_good;
mod lost_store;
mod maintenance;
mod many_pages;
mod memory;
mod mesos_maintenance;
mod mission;
mod monitoring;
mod moved_hosts;
mod neighbours;
mod new_hosts;
mod older_data;
mod on_the_wire;
mod one_machine;
mod page;
mod pause;
mod placement;
mod plain_mesos;
mod plan_commands;
mod previous_release;
mod real_dcos;
mod replace;
mod restore_checks;
mod roles;
mod rolling;
mod scale;
mod scheduler_crashes;
mod shut_out;
mod slow_disk;
mod snapshot;
mod stores;
mod strategies;
mod template;
mod tls;
mod told;
mod uninstall;
mod update;
mod update_rolls;
mod v2_api;
mod vip;
mod virtual_network;
mod zookeeper;

use a_while::etcd_versions;
