//! One client's mail transactions: answers the questions of its SMTP session.
//!
//! | file | commands |
//! |---|---|
//! | `mod.rs` | MAIL; the others are handed on |
//! | `arrival.rs` | EHLO: is the session counted? |
//! | `recipient.rs` | RCPT: who gets mail here |
//! | `blocked.rs` | RCPT: has an operator blocked the client or the sender? |
//! | `admission.rs` | RCPT: does the sender go to a better host, and does the recipient exist? |
//! | `content.rs` | DATA and BDAT: the content is stored while it arrives |
//! | `sender.rs` | the end of the content: is the sender forged? |
//! | `filters.rs` | RCPT and the end of the content: is it spam? |
//! | `acceptance.rs` | the end of the content: the promise behind `250` |
//! | `account.rs` | AUTH: what customers may send |
//! | `pass_through.rs` | RCPT and the end of the content: the primary answers itself |
//! | `overtaking.rs` | the end of the content: must it wait behind queued mail? |
//! | `rejection.rs` | all: rejections are counted, and written to the log and the history |
//!
//! A future is as large as its largest step, and each call copies it. So large values are boxed, and so are the steps
//! that most commands do not reach.

mod acceptance;
mod account;
mod admission;
mod arrival;
mod blocked;
mod client_name;
mod content;
mod filters;
mod mail_loop;
mod overtaking;
mod pass_through;
pub(super) mod recipient;
mod rejection;
mod sender;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use holdfast_cluster::acceptor::Receipt;
use holdfast_cluster_proto::TraceEvent;
use holdfast_ledger::customers::account::Account;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Domain, MessageId, Recipient};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::request::Mail;
use holdfast_smtp::server::{Named, Question, Session};
use holdfast_transport::smtp_io::server::SessionHandler;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Options, Shared, etrn};
use crate::admission::DeferralBypass;
use crate::filters::session::SessionFilters;
use crate::pass_through::PrimarySession;
use crate::submission::{Authorized, LoginCheck};
use arrival::SessionArrival;
use content::Content;
use rejection::RejectedMail;

/// How long MAIL and DATA wait for a lost quorum. The wait at MAIL is short, so that the client can go to another node.
/// At DATA the client has sent most of its transaction, and waits two minutes for the reply (RFC 5321 section
/// 4.5.3.2.4).
const QUORUM_WAIT_AT_MAIL: Duration = Duration::from_secs(5);
const QUORUM_WAIT_AT_DATA: Duration = Duration::from_secs(30);

const QUORUM_POLL: Duration = Duration::from_millis(50);

pub(super) struct Transaction<'a> {
    shared: &'a Shared,
    options: &'a Options,
    client: IpAddr,
    arrival: SessionArrival<'a>,
    client_name: client_name::ClientName,
    /// True while the node stops, or is drained.
    closing: watch::Receiver<bool>,
    /// The account that has logged in. It may send mail to any address.
    account: Option<Account>,
    login_check: Option<LoginCheck>,
    filters: SessionFilters<'a>,
    mail: Option<Mail>,
    /// When the transaction began.
    began: Instant,
    /// The domain of the last recipient, and whether a host before the nodes answers for it.
    better_host: Option<(Domain, bool)>,
    /// Set if a recipient was accepted although such a host answers.
    deferral_bypass: Option<DeferralBypass>,
    waited_for_callouts: Duration,
    /// Set at MAIL if an account has logged in.
    authorized: Option<Authorized>,
    recipients: Vec<Recipient>,
    /// The length of these recipients with their ORCPT parameters.
    recipient_bytes: usize,
    /// The session with the primary, if this transaction is passed through. All recipients are in its domain.
    primary: Option<Box<PrimarySession>>,
    /// How long this transaction has waited for the primary's answers about recipients.
    waited_for_primary: Duration,
    /// The last message whose content has begun, for the log lines of this transaction.
    message: Option<MessageId>,
    content: Option<Box<Content>>,
    /// The metric label for the last rejection by this handler. `None` for rejections by the SMTP session itself.
    reason: Option<&'static str>,
    rejections: u64,
    /// The last MAIL, if it was rejected. Pipelined RCPT commands can still follow (RFC 2920).
    rejected_mail: Option<RejectedMail>,
    /// The complete message, for the history, until it is accepted or rejected.
    received: Option<TraceEvent>,
    /// Set if the client closes its side while it waits for the reply to its message. It might have disconnected.
    is_half_closed: Arc<AtomicBool>,
    /// The receipt of an accepted message, until its `250` is written.
    answer: Option<Receipt>,
}

impl<'a> Transaction<'a> {
    pub(super) fn new(
        shared: &'a Shared,
        options: &'a Options,
        client: IpAddr,
        closing: watch::Receiver<bool>,
    ) -> Self {
        Self {
            shared,
            options,
            client,
            arrival: SessionArrival::new(shared, client),
            client_name: client_name::ClientName::default(),
            closing,
            account: None,
            login_check: None,
            filters: SessionFilters::new(shared, &options.filters, client),
            mail: None,
            began: Instant::now(),
            better_host: None,
            deferral_bypass: None,
            waited_for_callouts: Duration::ZERO,
            authorized: None,
            recipients: Vec::new(),
            recipient_bytes: 0,
            primary: None,
            waited_for_primary: Duration::ZERO,
            message: None,
            content: None,
            reason: None,
            rejections: 0,
            rejected_mail: None,
            received: None,
            is_half_closed: Arc::default(),
            answer: None,
        }
    }

    /// Records the reason of a rejection, for the log and the counters.
    fn reject(&mut self, reason: &'static str, reply: Reply) -> Reply {
        self.reason = Some(reason);
        reply
    }

    /// The rejection if this node still cannot get mail committed after this time. A dead leader is replaced within
    /// seconds, and the client need not notice that.
    async fn no_quorum(&mut self, wait_max: Duration) -> Option<Reply> {
        let deadline = Instant::now() + wait_max;
        while !self.shared.cluster.commits() {
            if Instant::now() >= deadline {
                let text = "no quorum of our nodes can be reached; please try again or another of our mail exchangers";
                return Some(self.reject("no_quorum", Reply::new(451, 3, 2, text)));
            }
            tokio::time::sleep(QUORUM_POLL).await;
        }
        None
    }

    async fn mail(&mut self, mail: Mail) -> Reply {
        self.reset_transaction();
        if let Some(rejection) = self.no_quorum(QUORUM_WAIT_AT_MAIL).await {
            return rejection;
        }
        if !self.shared.cluster.has_room() {
            return self.reject("disk_low", disk_low());
        }
        if let Some(rejection) = self.login_ended() {
            return rejection;
        }
        if let Some(account) = &self.account {
            match Authorized::new(&self.shared.cluster, account, &mail.reverse_path, mail.size) {
                Ok(authorized) => self.authorized = Some(authorized),
                Err(why) => return self.reject_submission(&why),
            }
        }
        self.mail = Some(mail);
        Reply::new(250, 1, 0, "Ok")
    }

    fn reset_transaction(&mut self) {
        self.rejected_mail = None;
        self.received = None;
        self.mail = None;
        self.began = Instant::now();
        self.better_host = None;
        self.deferral_bypass = None;
        self.waited_for_callouts = Duration::ZERO;
        self.authorized = None;
        self.recipients.clear();
        self.recipient_bytes = 0;
        self.close_primary_session();
        self.waited_for_primary = Duration::ZERO;
        self.message = None;
        self.content = None;
        self.reason = None;
        self.answer = None;
    }
}

impl SessionHandler for Transaction<'_> {
    fn replica(&self) -> Option<holdfast_cluster::Replica> {
        Some((*self.shared.cluster).clone())
    }

    fn on_old_state(&mut self) {
        self.reason = Some("state");
    }

    fn waits(&mut self, helo: Option<&str>) {
        self.arrival.note_helo(helo);
    }

    async fn ask(&mut self, question: Question, session: &Session) -> Option<Reply> {
        self.arrival.record();
        self.reason = None;
        match question {
            Question::Mail(mail) => {
                if self.account.is_none() && is_public(self.client) {
                    self.client_name.look_up(&self.shared.resolver, self.client);
                }
                Some(self.mail(mail).await)
            }
            Question::Rcpt(recipient) => Some(self.rcpt(recipient, session).await),
            Question::Content => Some(self.begin_content(session).await),
            Question::Message => Box::pin(self.message(session)).await,
            Question::Etrn(etrn) => {
                let reply = Box::pin(etrn::answer(self.shared, self.client, etrn)).await;
                if !reply.is_positive() {
                    self.reason = Some("etrn");
                }
                Some(reply)
            }
            Question::Login(login) => Some(Box::pin(self.log_in(login)).await),
            // The session does not offer these here.
            Question::Proof(_) | Question::Atrn(_) => Some(Reply::new(502, 5, 1, "not here")),
        }
    }

    async fn body(&mut self, bytes: Vec<u8>) {
        self.store(bytes);
    }

    fn silence(&self) -> Arc<AtomicBool> {
        self.is_half_closed.clone()
    }

    async fn answered(&mut self, heard: bool) {
        self.answer_written(heard).await;
    }

    fn rejected(&mut self, reply: &Reply, named: Option<Named>) {
        self.arrival.record();
        self.record_rejection(reply, named);
    }

    fn reset(&mut self) {
        self.reset_transaction();
    }
}

/// RFC 3463 section 3.4: "X.3.1 Mail system full".
fn disk_low() -> Reply {
    let text = "not enough disk space; please try again later or another of our mail exchangers";
    Reply::new(452, 3, 1, text)
}

/// The text names no other mail exchanger, because all nodes would give this reply.
fn large_user() -> Reply {
    Reply::new(
        452,
        3,
        1,
        "not enough disk space for more mail of this domain; please try again later",
    )
}

/// RFC 3463 section 3.3: "X.2.2 Mailbox full".
fn quota_exceeded(for_good: bool) -> Reply {
    let text = "the message does not fit into this domain's quota for queued mail";
    if for_good {
        Reply::new(552, 2, 2, text)
    } else {
        Reply::new(452, 2, 2, format!("{text}; please try again later"))
    }
}
