//! The steps from a new account to a protected domain. Each is derived from the state, so nothing is ticked by hand.

use holdfast_ledger::{KvError, query};
use holdfast_mail::Domain;
use holdfast_operations::domains::state::{Kind, States};
use holdfast_operations::notices::targets::has_working_target;

use crate::Portal;
use crate::customer::account::recovery;
use crate::domain_status::DomainStatus;

#[derive(Default)]
pub(crate) struct FirstSteps {
    /// The steps that are left. Empty: all required steps are done.
    pub(crate) steps: Vec<Step>,
    pub(crate) done: usize,
    /// The domain is not protected yet, so the steps matter most.
    pub(crate) come_first: bool,
    /// Only so many of so many people would get into their inboxes.
    pub(crate) some_people: Option<(u64, u64)>,
}

pub(crate) struct Step {
    pub(crate) title: &'static str,
    pub(crate) why: &'static str,
    /// The path of the step's page. A relative one is below `/d/DOMAIN/`.
    pub(crate) path: &'static str,
    pub(crate) is_needed: bool,
    is_done: bool,
    /// The words of a button that declines the step.
    pub(crate) decline: Option<&'static str>,
}

impl Step {
    pub(crate) fn is_of_domain(&self) -> bool {
        !self.path.starts_with('/')
    }
}

#[derive(Clone, Copy)]
struct Progress {
    /// Whether the primary is reachable. `None`: the customer fetches the mail, so the primary need not answer.
    is_reached: Option<bool>,
    is_in_outage: bool,
    is_protected: bool,
    /// The MX records list some of the plan's hosts, but not all.
    lacks_hosts: bool,
    has_dns_fault: bool,
    has_target: bool,
    /// Whether people would get into their inboxes. `None`: inboxes are not offered, or the customer has declined them.
    has_inboxes: Option<bool>,
    /// The private addresses were never confirmed: the users of older ones were not asked, or no user has answered.
    lacks_confirmations: bool,
    knows_recipients: bool,
    /// `None`: the account cannot have one.
    has_recovery_address: Option<bool>,
    /// Whether mail written in an inbox passes DMARC. `None`: not known yet.
    replies: Option<Replies>,
}

#[derive(Clone, Copy)]
struct Replies {
    sentence: &'static str,
    pass: bool,
    are_rejected: bool,
}

pub(crate) fn read(
    portal: &Portal,
    account: &str,
    domain: &Domain,
    status: &DomainStatus,
) -> Result<FirstSteps, KvError> {
    let view = &portal.cluster.view();
    let DomainStatus { policy, state, .. } = status;
    let is_fetched = policy.signed_in_only || policy.atrn;
    let is_up = status.reach.as_ref().is_some_and(|it| it.down.is_none());
    // Use the stored result: a node that has just started has not checked the zone, and must not show the steps again.
    let was_protected = query::zone(view, domain)?.is_some_and(|it| it.was_protected);
    let wants_inboxes =
        status.offers_reading() && !query::automatic_links(view, domain)?.is_declined;
    let people = if wants_inboxes {
        States::new(view, &portal.cluster.service(), status.now).prepared_people(domain)?
    } else {
        None
    };
    let addresses = portal
        .cluster
        .service()
        .private_addresses
        .counts(view, domain)?;
    let lacks_confirmations =
        addresses.inherited > 0 || wants_inboxes && people.is_none() && addresses.unconfirmed > 0;
    let progress = Progress {
        lacks_confirmations,
        is_reached: (!is_fetched).then_some(is_up),
        is_in_outage: status.is_in_outage(),
        is_protected: was_protected && !state.has(|it| matches!(it, Kind::Unprotected { .. })),
        lacks_hosts: state.mx.is_partial(),
        has_dns_fault: state.has(|it| matches!(it, Kind::DnsFault { .. })),
        has_target: has_working_target(view, Some(domain))?,
        has_inboxes: wants_inboxes
            .then_some(people.is_some() || lacks_confirmations && addresses.waiting == 0),
        knows_recipients: status.validates_recipients,
        has_recovery_address: recovery::is_prepared(portal, account)?,
        replies: portal
            .dmarc
            .known(&portal.cluster, domain)?
            .map(|check| Replies {
                sentence: check.sentence,
                pass: check.verdict.passes(),
                are_rejected: check.is_rejected && status.offers_reading(),
            }),
    };
    let (done, steps): (Vec<_>, _) = progress.steps().into_iter().partition(|it| it.is_done);
    Ok(FirstSteps {
        steps,
        done: done.len(),
        come_first: !progress.is_protected,
        some_people: people.filter(|(ready, all)| ready < all),
    })
}

impl Progress {
    fn steps(self) -> Vec<Step> {
        let steps = self.all_steps();
        let is_finished = steps.iter().all(|it| it.is_done || !it.is_needed);
        // During an outage of a protected domain, the checklist would distract from the mail.
        if is_finished || self.is_protected && self.is_in_outage {
            Vec::new()
        } else {
            steps
        }
    }

    fn all_steps(self) -> Vec<Step> {
        let server = self.is_reached.map(|is_done| Step {
            title: "Let us reach your server",
            why: "Your server must accept our connections, so that we can deliver your mail.",
            path: "setup",
            is_needed: true,
            is_done,
            decline: None,
        });
        let protection = [
            Step {
                title: "Add our MX records to your DNS",
                why: if self.has_dns_fault {
                    "Your records have a fault. Correct them, and then check them again."
                } else if self.lacks_hosts {
                    "Some are missing. With all of them, mail still arrives here when one of our hosts fails too."
                } else {
                    "They tell senders to come here when your server is down."
                },
                path: "dns",
                is_needed: true,
                is_done: self.is_protected && !self.lacks_hosts && !self.has_dns_fault,
                decline: None,
            },
            Step {
                title: "Choose who is notified of an outage",
                why: "Add a mail address that does not depend on your server, or a chat webhook.",
                path: "notices",
                is_needed: true,
                is_done: self.has_target,
                decline: None,
            },
        ];
        let inboxes = self.has_inboxes.map(|is_done| Step {
            title: "Prepare webmail for outages",
            why: "Add your users' private addresses, so that sign-in links reach them, or set up single sign-on. \
                  Do it now: in an outage, your directory may be down too.",
            path: "inboxes",
            is_needed: true,
            is_done,
            decline: Some("We do not need webmail"),
        });
        let confirmations = self.lacks_confirmations.then_some(Step {
            title: "Have your users confirm their private addresses",
            why: "A mistyped address would send a sign-in link to a stranger. We mail the request to each work mailbox.",
            path: "inboxes/unconfirmed",
            is_needed: true,
            is_done: false,
            decline: None,
        });
        let recovery = self.has_recovery_address.map(|is_done| Step {
            title: "Add a recovery address",
            why: "If you forget your password, we send a link there.",
            path: recovery::PATH,
            is_needed: false,
            is_done,
            decline: None,
        });
        let others = [
            Step {
                title: "Validate recipients",
                why: "We then do not accept mail for addresses that do not exist.",
                path: "recipients",
                is_needed: false,
                is_done: self.knows_recipients,
                decline: None,
            },
            Step {
                title: "Set up DKIM",
                why: self.replies.map_or(
                    "Other servers then accept the mail that your users send from here in an outage.",
                    |it| it.sentence,
                ),
                path: "signing",
                is_needed: self.replies.is_some_and(|it| it.are_rejected),
                is_done: self.replies.is_some_and(|it| it.pass),
                decline: None,
            },
        ];
        server
            .into_iter()
            .chain(protection)
            .chain(inboxes)
            .chain(confirmations)
            .chain(recovery)
            .chain(others)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Progress = Progress {
        is_reached: Some(false),
        is_in_outage: true,
        is_protected: false,
        lacks_hosts: false,
        has_dns_fault: false,
        has_target: false,
        has_inboxes: None,
        lacks_confirmations: false,
        knows_recipients: false,
        has_recovery_address: None,
        replies: None,
    };

    fn left(progress: Progress) -> Vec<&'static str> {
        let steps = progress.steps().into_iter();
        steps.filter(|it| !it.is_done).map(|it| it.path).collect()
    }

    #[test]
    fn the_list_ends_with_the_needed_steps_and_no_outage_brings_it_back() {
        let mut now = NEW;
        assert_eq!(
            left(now),
            ["setup", "dns", "notices", "recipients", "signing"]
        );
        (now.is_reached, now.is_in_outage, now.is_protected) = (Some(true), false, true);
        assert_eq!(left(now), ["notices", "recipients", "signing"]);
        now.has_target = true;
        assert!(now.steps().is_empty());
        let upgraded = Progress {
            lacks_hosts: true,
            ..now
        };
        assert_eq!(left(upgraded), ["dns", "recipients", "signing"]);
        let replies = Some(Replies {
            sentence: "",
            pass: false,
            are_rejected: true,
        });
        assert_eq!(left(Progress { replies, ..now }), ["recipients", "signing"]);
        (now.is_reached, now.is_in_outage) = (Some(false), true);
        assert!(now.steps().is_empty());
    }

    #[test]
    fn the_list_stays_until_the_inboxes_are_prepared_or_declined() {
        let with = |has_inboxes| Progress {
            is_reached: Some(true),
            is_in_outage: false,
            is_protected: true,
            has_target: true,
            has_inboxes,
            ..NEW
        };
        assert_eq!(
            left(with(Some(false))),
            ["inboxes", "recipients", "signing"]
        );
        assert!(with(Some(true)).steps().is_empty());
        assert!(with(None).steps().is_empty());
    }

    #[test]
    fn a_server_that_fetches_its_mail_need_not_answer() {
        let fetches = Progress {
            is_reached: None,
            ..NEW
        };
        assert_eq!(left(fetches)[0], "dns");
    }
}
