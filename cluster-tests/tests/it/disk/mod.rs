//! Disks that fill, fail, lose data or lose power.

mod copies;
mod disks;
mod file_systems;
mod full_node;
mod hangs;
mod missing;
mod power;
mod restored;
mod rot;
mod syncs;
