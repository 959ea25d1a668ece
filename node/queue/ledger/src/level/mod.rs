//! Feature levels: two versions of Holdfast run in one cluster during an upgrade, and the newer one proposes nothing
//! yet that the older one does not understand.
//!
//! The code knows two levels, [`PREVIOUS`] and [`NEWEST`]. The first commit after a release raises [`PREVIOUS`] and
//! deletes the named constants. The compiler then lists the branches to delete.
//!
//! Each constant here is the level from which its comment holds. Commands and the cluster have levels too. A command
//! above the cluster's level is refused when it is proposed and when it is applied, so an older version never gets an
//! entry that it cannot decode. `RaiseLevel` names the members that were asked whether they know the new level, and is
//! refused when there is another member by then. The level never goes down.
//!
//! A node whose version knows less than the cluster's level does not start, and none joins. `sandbox_level`
//! lets a node behave as an older version, to try both together.
//!
//! A level says nothing about how an older binary reads what this one writes. `ops/upgrade-from` tests that
//! (`cluster-tests/tests/it/release/upgrade.rs`).

mod commands;
mod declare;
mod values;

use holdfast_mail::Envelope;

use crate::{Command, Undecodable};
use declare::NeedsLevel;

/// The level of the previous release, which a rolling upgrade needs. `migration` converts a state below it.
pub const PREVIOUS: u32 = 10;

/// The highest level that this version knows. A new cluster begins here. It goes up by one in each
/// version that adds a command, so that two versions in a row run together.
pub const NEWEST: u32 = 11;

const _: () = assert!(
    NEWEST - PREVIOUS <= 1,
    "the code supports two feature levels: raise PREVIOUS, and delete the older level's branches"
);

/// A route can say that it wants no TLS policy or no XCLIENT, and a domain that its primary is not asked about
/// recipients. An answer says whether the primary knew the original client.
pub const EXPLICIT_CHOICES: u32 = 11;

/// The record of a zone has its first MX hosts, its lesser faults, its MTA-STS policy and a denial of relaying. A domain
/// that has moved keeps its mail (`customers/zone/moved.rs`), and a feed reports a domain that it skips.
pub const ZONE_FACTS: u32 = 11;

/// A domain's first primary counts as a change of the primary.
pub const FIRST_PRIMARIES: u32 = 11;

/// Mail that expires before the primary has answered it is kept for longer, and missed mail stays listed.
pub const UNANSWERED_MAIL: u32 = 11;

/// A password reset ends tokens and links (`customers/account/access.rs`), an unlisted person gets no link, and a
/// leaver's sent mail causes no notification.
pub const ENDED_ACCESS: u32 = 11;

/// A private address gets links by itself only if its user has confirmed it (`customers/inbox/confirmation.rs`).
pub const CONFIRMED_ADDRESSES: u32 = 11;

/// A short probation keeps the day after an outage.
pub const SHORT_PROBATIONS: u32 = 11;

/// An envelope says whether its message passes DMARC by SPF alone.
pub const SPF_ONLY_MAIL: u32 = 11;

/// The report on an outage quotes the most frequent refusal.
pub const QUOTED_REPLIES: u32 = 11;

/// The cluster records the runs of feeds (`customers/feed.rs`).
pub const FEED_RECORDS: u32 = 11;

/// An audit entry without a change, such as that of an export of mail, can be about a domain.
pub const DOMAIN_NOTES: u32 = 11;

/// Actions on mail have their own part of the audit (`customers/audit/apply.rs`).
pub const AUDIT_OF_MAIL: u32 = 11;

/// Mail that is deleted no longer counts towards the quota.
pub const DELETION_FREES_QUOTA: u32 = 11;

/// Operators can block and allow senders and clients (`mail/sender_list/`).
pub const SENDER_LIST: u32 = 11;

/// The ordered certificate can have MX names that are no node's own (`members/acme/`).
pub const FURTHER_MX_NAMES: u32 = 11;

/// Removes from an envelope what a cluster at this level cannot store.
pub fn fit(envelope: &mut Envelope, level: u32) {
    if let Some(checked) = &mut envelope.authentication {
        checked.relies_on_spf &= level >= SPF_ONLY_MAIL;
    }
}

impl Command {
    /// The level that the command needs with these values. A new command or field gets the level that the next
    /// release brings, never one that was released: versions of that level do not know it, and would stop.
    pub fn level(&self) -> u32 {
        self.needs()
    }
}

/// A level that a log or a state names, if this version knows it. An unknown level stops the node.
pub(crate) fn known(level: u32) -> Result<u32, Undecodable> {
    if level > NEWEST {
        return Err(Undecodable::unknown("feature level"));
    }
    Ok(level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_constant_names_a_level_that_every_cluster_has() {
        let lines = include_str!("mod.rs")
            .lines()
            .filter(|it| it.starts_with("pub"));
        let constants = lines.filter_map(|line| line.strip_suffix(';')?.split_once(": u32 = "));
        for (name, level) in constants {
            if !name.ends_with(" PREVIOUS") && !name.ends_with(" NEWEST") {
                let is_new = (PREVIOUS + 1..=NEWEST).contains(&level.parse().unwrap());
                assert!(is_new, "delete `{name}`, and the branches for lower levels");
            }
        }
    }
}
