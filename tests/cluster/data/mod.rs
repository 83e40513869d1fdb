//! Every kind of data against every operation. One project has all kinds at once, so each operation takes one run.
//!
//! A new kind is a line in `kinds.rs`, and a new operation is a function in `operations.rs` with a line below. The writers
//! (`writer.c`) judge: each finds all rows that it has acknowledged, is the only one, and runs again in the end.

mod commands;
mod deletion;
mod disks;
pub mod kinds;
mod operations;
mod replaced;
mod sleeping;
mod undo;
mod world;
pub mod writers;

use world::World;

macro_rules! operations {
    ($($operation:ident: $($machines:ident)*;)*) => {
        $(mod $operation {
            $(#[test]
            fn $machines() {
                let mut world = super::World::$machines();
                super::operations::$operation(&mut world);
                world.assert_all_write();
                world.assert_session_continues();
            })*
        })*
    };
}

operations! {
    update: on_one_machine on_three_machines;
    update_with_start_first: on_one_machine on_three_machines;
    new_image: on_one_machine on_three_machines;
    followed_tag: on_one_machine on_three_machines;
    rename: on_one_machine on_three_machines;
    rollback: on_one_machine on_three_machines;
    scale_down_prune_and_scale_up: on_one_machine on_three_machines;
    sleep_prune_and_wake: on_one_machine on_three_machines;
    stop_and_start: on_one_machine on_three_machines;
    stop_prune_and_up: on_one_machine on_three_machines;
    down_and_up: on_one_machine on_three_machines;
    down_with_volumes_and_undelete: on_one_machine on_three_machines;
    reboot: on_one_machine on_three_machines;
    boot_without_disks: on_one_machine on_three_machines;
    upgrade_and_update: on_one_machine on_three_machines;
    swarm_init: on_one_machine;
    drain: on_three_machines;
    rebalance: on_three_machines;
    move_and_update: on_three_machines;
    partition: on_three_machines;
    remove_node_and_join_again: on_three_machines;
    leave_and_join_again: on_three_machines;
    restore_snapshot_older_than_moves: on_three_machines;
    up_from_another_manager: on_three_machines;
}
