//! Scenarios that each script one kind of failure.

#[cfg(test)]
mod slow;

#[cfg(test)]
mod restored;

#[cfg(test)]
mod repeats;

#[cfg(test)]
mod regions;

#[cfg(test)]
mod links;

#[cfg(test)]
mod failover;

#[cfg(test)]
mod disk_space;

#[cfg(test)]
mod copies;

#[cfg(test)]
pub(crate) mod catch_up;

#[cfg(test)]
mod age;
