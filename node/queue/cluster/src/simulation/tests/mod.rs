//! Scenarios that each script one kind of failure.

mod age;
mod catch_up;
mod conversion;
mod copies;
mod disk_space;
mod failover;
mod health;
mod links;
mod regions;
mod repeats;
mod restored;
mod slow;
mod standstills;
mod timers;
