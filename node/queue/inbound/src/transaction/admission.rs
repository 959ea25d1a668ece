//! RCPT: gives `../admission/` what it needs from this node and this session, and writes the replies for its
//! rejections.

use std::time::Duration;

use holdfast_cluster::now;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::{Address, Domain};
use holdfast_smtp::reply::Reply;
use tokio::time::Instant;

use super::Transaction;
use crate::admission::callout::CalloutResult;
use crate::admission::{self, NamedRecipient, RecipientRejection, RecipientSurroundings};
use crate::postmaster;

/// How long one transaction may wait for callouts. A client that pipelines its RCPT commands gets the replies only after
/// the last one, and waits five minutes (RFC 5321 section 4.5.3.2.3).
const CALLOUTS_TIME_MAX: Duration = Duration::from_secs(120);

struct SessionSurroundings<'s, 'a> {
    transaction: &'s mut Transaction<'a>,
    address: &'s Address,
    domain: &'s Domain,
}

impl Transaction<'_> {
    /// The rejection if the recipient is not admitted. `is_own_postmaster`: the client has named this node's postmaster.
    pub(super) async fn admit(
        &mut self,
        address: &Address,
        domain: &Domain,
        is_own_postmaster: bool,
    ) -> Option<Reply> {
        let to = NamedRecipient {
            domain,
            local: address.local(),
            is_direct: self.account.is_some() || is_own_postmaster,
            now: self.shared.cluster.ledger_now(),
        };
        let mut around = SessionSurroundings {
            transaction: self,
            address,
            domain,
        };
        match admission::decide(to, &mut around).await {
            Ok(Ok(bypass)) => {
                self.deferral_bypass = self.deferral_bypass.max(bypass);
                None
            }
            Ok(Err(rejection)) => {
                let (reason, reply) = self.word(rejection, address, domain);
                Some(self.reject(reason, reply))
            }
            Err(error) => Some(self.unreadable_domains(&error)),
        }
    }

    fn word(
        &self,
        rejection: RecipientRejection,
        address: &Address,
        domain: &Domain,
    ) -> (&'static str, Reply) {
        let unknown = |code, text: String| ("unknown_recipient", Reply::new(code, 1, 1, text));
        match rejection {
            RecipientRejection::BetterHostAnswers => {
                let text =
                    format!("the first mail exchanger of {domain} is up; please deliver there");
                ("primary_is_up", Reply::new(451, 4, 3, text))
            }
            RecipientRejection::Unlisted { for_good: true } => {
                unknown(550, format!("{address} is not a recipient of {domain}"))
            }
            RecipientRejection::Unlisted { for_good: false } => match self.doubt_about_list(domain)
            {
                Some(why) => {
                    let text =
                        format!("the list of recipients of {domain} {why}; please try again");
                    ("state", Reply::new(451, 3, 0, text))
                }
                None => unknown(
                    451,
                    format!(
                        "{address} is not on our list of recipients of {domain}; please try again at its first mail exchanger"
                    ),
                ),
            },
            RecipientRejection::NoSuchUser => unknown(
                550,
                format!("{address} is not a recipient of {domain}: its server says so"),
            ),
            RecipientRejection::DoubtedRefusal => {
                let text = format!(
                    "the server of {domain} does not accept {address} at present; please try again"
                );
                ("unverified", Reply::new(451, 4, 1, text))
            }
            RecipientRejection::MailboxFull { for_now } => {
                let text = format!("the mailbox of {address} is full: its server says so");
                (
                    "primary",
                    Reply::new(if for_now { 452 } else { 552 }, 2, 2, text),
                )
            }
            RecipientRejection::Unverified => {
                let text = format!(
                    "the server of {domain} cannot be asked about {address} now; please try again"
                );
                ("unverified", Reply::new(451, 4, 1, text))
            }
        }
    }

    fn doubt_about_list(&self, domain: &Domain) -> Option<&'static str> {
        let cluster = &self.shared.cluster;
        let view = cluster.view();
        let is_in_doubt = query::is_list_in_doubt(&view, domain, cluster.time()).unwrap_or(true);
        is_in_doubt.then(|| match query::is_list_partial(&view, domain) {
            Ok(true) => "lacks this name, but may not be complete",
            _ => "is not up to date",
        })
    }
}

impl RecipientSurroundings for SessionSurroundings<'_, '_> {
    fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, KvError>) -> Result<T, KvError> {
        read(&self.transaction.shared.cluster.view())
    }

    async fn better_host_answers(&mut self) -> bool {
        let transaction = &mut *self.transaction;
        let Some(hosts) = &transaction.shared.better_hosts else {
            return false;
        };
        // The recipients of one domain share a result.
        if let Some((domain, answers)) = &transaction.better_host
            && domain == self.domain
        {
            return *answers;
        }
        let answers = hosts.answers(self.domain, transaction.client, transaction.began);
        let answers = answers.await;
        transaction.better_host = Some((self.domain.clone(), answers));
        answers
    }

    fn has_kept_trying(&mut self) -> bool {
        let Transaction {
            shared,
            mail,
            client,
            ..
        } = &*self.transaction;
        mail.as_ref().is_some_and(|mail| {
            let mut deferred = shared.deferred_senders.lock();
            deferred.count_try(
                *client,
                &mail.reverse_path,
                self.address,
                self.domain,
                now(),
            )
        })
    }

    async fn ask_primary(&mut self) -> CalloutResult {
        let transaction = &mut *self.transaction;
        let shared = transaction.shared;
        // A primary might verify the sender of our callout, which is this node's postmaster.
        let configured = postmaster::configured(&shared.cluster.view(), transaction.options);
        if configured.is_ok_and(|it| it.as_ref() == Some(self.address)) {
            return CalloutResult::Known {
                refuses_invented: false,
            };
        }
        if transaction.waited_for_callouts >= CALLOUTS_TIME_MAX {
            return CalloutResult::Limited;
        }
        let began = Instant::now();
        let asking = (shared.verification).ask(self.address, self.domain, transaction.client);
        let result = Box::pin(asking).await;
        transaction.waited_for_callouts += began.elapsed();
        result
    }
}
