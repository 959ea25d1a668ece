//! Disks that fill, fail, lose data or lose power.

mod copies;
mod disks;
mod full_node;
mod hangs;
mod missing;
mod power;
mod restored;
mod rot;
mod syncs;
