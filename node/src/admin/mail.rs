//! Lists of mail, and what operators do with it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::{Stands, now};
use holdfast_ledger::{Command, DISPOSE_MAX, Disposal, KvError, Refusal, Reply, query};
use holdfast_mail::{Domain, Envelope, MessageId, Timestamp};
use holdfast_proto::admin as wire;
use holdfast_storage::View;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Admin, broken, domains, pages, refused, status};
use crate::cluster::Cluster;
use crate::mail_search;
use crate::mail_search::{Found, Listed, State, Walk, Wanted};

/// Messages read from the view at a time.
const PAGE: usize = 256;

pub(super) async fn dispose(
    admin: &Admin,
    request: wire::MailDisposeRequest,
) -> Result<wire::MailDisposeReply, Status> {
    let cluster = admin.cluster()?;
    let how = match request.how.as_str() {
        "requeue" => Disposal::Requeue,
        "discard" => Disposal::Discard,
        "bounce" => Disposal::Bounce,
        "hold" => Disposal::Hold,
        "release" => Disposal::Release,
        "delete" => Disposal::Delete,
        "undelete" => Disposal::Undelete,
        other => {
            return Err(Status::invalid_argument(format!(
                "{other:?} is not one of requeue, discard, bounce, hold, release, delete, undelete"
            )));
        }
    };
    if request.held && !matches!(how, Disposal::Discard | Disposal::Bounce) {
        return Err(Status::invalid_argument(format!(
            "`held` has no meaning with {}",
            request.how
        )));
    }
    // A script may name the person that it acts for. The caller is named too.
    let caller = crate::admin::callers::caller();
    let by = match &request.by[..] {
        "" => caller.who,
        by => format!("{by} ({})", caller.who),
    };
    let mut action = Action {
        admin,
        how,
        queued: request.held,
        by: format!("{by}, at {}", cluster.me().name),
        dry_run: request.dry_run,
        reply: wire::MailDisposeReply {
            now_ms: now().0,
            ..wire::MailDisposeReply::default()
        },
    };
    let which = match request.which {
        Some(which) => which,
        None => wire::MailListRequest {
            domain: request.domain,
            ..wire::MailListRequest::default()
        },
    };
    if !request.ids.is_empty() {
        let only = only(&cluster, &which.domain)?;
        let mut plan: BTreeMap<Domain, Vec<Listed>> = BTreeMap::new();
        for (domain, mail) in named(&cluster, &request.ids)? {
            if only.as_ref().is_none_or(|only| *only == domain) {
                plan.entry(domain).or_default().push(mail);
            }
        }
        for (domain, mail) in plan {
            action.on(&domain, &mail).await?;
        }
        return Ok(action.reply);
    }
    let (wanted, only) = chosen(&cluster, &which)?;
    let wanted = Wanted {
        states: states_of(how, request.held).to_vec(),
        // New mail is left out, because it could keep this loop going.
        received_before: wanted.received_before.or(Some(now())),
        ..wanted
    };
    let mut walk = Walk::new(wanted, only);
    // Each page has its own view. Mail of earlier pages does not come again.
    while let Some(page) = walk.next(&cluster.view(), PAGE).map_err(broken)? {
        let mut mail = Vec::new();
        let mut of = None;
        for found in page {
            if let Found::Mail {
                domain,
                mail: listed,
            } = found
            {
                of = Some(domain);
                // Notifications to forged senders get the nodes on blocklists. They are sent only for messages that an
                // operator names.
                if how != Disposal::Bounce
                    || listed.envelope.proof() == holdfast_mail::Proof::Proven
                {
                    mail.push(listed);
                }
            }
        }
        if let Some(domain) = of {
            action.on(&domain, &mail).await?;
        }
    }
    Ok(action.reply)
}

/// The states from which a message can be disposed of in this way.
fn states_of(how: Disposal, queued: bool) -> &'static [State] {
    match how {
        Disposal::Requeue => &[State::Refused],
        Disposal::Discard | Disposal::Bounce if !queued => &[State::Refused],
        Disposal::Discard => &[State::Queued, State::Refused, State::OnHold, State::Deleted],
        // Deleted mail is mostly spam with forged senders.
        Disposal::Bounce => &[State::Queued, State::Refused, State::OnHold],
        Disposal::Hold => &[State::Queued, State::Refused],
        Disposal::Delete => &[State::Queued, State::Refused, State::OnHold],
        Disposal::Release => &[State::OnHold],
        Disposal::Undelete => &[State::Deleted],
        Disposal::Redeliver | Disposal::Dismiss | Disposal::Purge => how.states(),
    }
}

/// One way to dispose of mail, and how much it was so far.
struct Action<'a> {
    admin: &'a Admin,
    how: Disposal,
    queued: bool,
    by: String,
    dry_run: bool,
    reply: wire::MailDisposeReply,
}

impl Action<'_> {
    async fn on(&mut self, domain: &Domain, mail: &[Listed]) -> Result<(), Status> {
        let states = states_of(self.how, self.queued);
        // A message may be in two queues of the domain.
        let mails: BTreeMap<MessageId, u64> = mail
            .iter()
            .filter(|mail| states.contains(&mail.state))
            .map(|mail| (mail.row.message, mail.envelope.body.len))
            .collect();
        let ids: Vec<MessageId> = mails.keys().copied().collect();
        for piece in ids.chunks(DISPOSE_MAX) {
            if !self.dry_run {
                let command = Command::Dispose {
                    domain: domain.clone(),
                    how: self.how,
                    messages: piece.to_vec(),
                    queued: self.queued,
                    by: self.by.clone(),
                    states: Vec::new(),
                };
                let Reply::Disposed { messages, .. } = self.admin.propose(command).await? else {
                    return Err(Status::internal("an unexpected reply to dispose"));
                };
                let (how, by) = (self.how, &self.by);
                tracing::info!(%domain, ?how, messages, by, "disposed of by an operator");
                let cluster = self.admin.cluster()?;
                cluster.activity().disposed(domain, how, messages);
                self.reply.messages += messages;
            } else {
                self.reply.messages += piece.len() as u64;
            }
            let bytes = piece.iter().filter_map(|id| mails.get(id));
            self.reply.bytes += bytes.sum::<u64>();
        }
        Ok(())
    }
}

/// The messages with these ids, in each domain that has them.
fn named(cluster: &Cluster, ids: &[String]) -> Result<Vec<(Domain, Listed)>, Status> {
    let mut found = Vec::new();
    for text in ids {
        let id = id(text)?;
        let places = mail_search::places(&cluster.view(), id).map_err(broken)?;
        if places.is_empty() {
            return Err(gone(id));
        }
        found.extend(places);
    }
    Ok(found)
}

pub(super) fn id(text: &str) -> Result<MessageId, Status> {
    text.parse::<MessageId>().map_err(|_| {
        Status::invalid_argument(format!(
            "{text:?} is not a message id, such as 01J8ZQ4T6V0W8X2Y4Z6A8B0C2D\nfix: see them: holdfast mail list"
        ))
    })
}

/// The cluster does not have the message.
pub(super) fn gone(id: MessageId) -> Status {
    Status::not_found(format!(
        "no message {id} is queued, refused, on hold or deleted\nfix: `holdfast mail trace {id}` tells what became of it"
    ))
}

/// What a request selects without ids. An empty selection is an error, so that a forgotten option does not select all
/// mail.
fn chosen(
    cluster: &Cluster,
    which: &wire::MailListRequest,
) -> Result<(Wanted, Option<Domain>), Status> {
    let said = wire::MailListRequest {
        received_before_ms: 0,
        limit: 0,
        ..which.clone()
    };
    if said == wire::MailListRequest::default() {
        return Err(Status::invalid_argument(
            "name messages, or say which: by domain, sender, recipient, age, size or reply",
        ));
    }
    Ok((wanted(which)?, only(cluster, &which.domain)?))
}

/// The domain, if the request names one. A domain without a record may have mail too.
fn only(cluster: &Cluster, domain: &str) -> Result<Option<Domain>, Status> {
    if domain.is_empty() {
        return Ok(None);
    }
    let (view, domain) = (cluster.view(), domains::parse(cluster, domain)?);
    let is_known = query::domain(&view, &domain).map_err(broken)?.is_some()
        || query::parent_domain(&view, &domain)
            .map_err(broken)?
            .is_some()
        || query::counts(&view, &domain).map_err(broken)?.messages > 0
        || has_notification(&view, &domain)?;
    if !is_known {
        return Err(refused(&Refusal::UnknownDomain));
    }
    Ok(Some(domain))
}

fn has_notification(view: &View, domain: &Domain) -> Result<bool, Status> {
    let mut walk = Walk::new(Wanted::default(), Some(domain.clone()));
    while let Some(page) = walk.next(view, PAGE).map_err(broken)? {
        if !page.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Starts delivery for a domain, or for the domains of the selected mail.
pub(super) async fn deliver(
    admin: &Admin,
    request: wire::DeliverRequest,
) -> Result<wire::DeliverReply, Status> {
    let cluster = admin.cluster()?;
    let mut domains = BTreeSet::new();
    if !request.domain.is_empty() {
        domains.insert(domains::parse(&cluster, &request.domain)?);
    } else if !request.ids.is_empty() {
        let found = named(&cluster, &request.ids)?.into_iter();
        let queued = found.filter(|(_, mail)| mail.state == State::Queued);
        domains.extend(queued.map(|(domain, _)| domain));
        if domains.is_empty() {
            return Err(Status::not_found(
                "none of it waits for delivery\nfix: `holdfast mail release` for mail on hold, `holdfast mail \
                 requeue` for what was refused, `holdfast mail undelete` for what was deleted",
            ));
        }
    } else {
        let which = request.which.unwrap_or_default();
        let (wanted, only) = chosen(&cluster, &which)?;
        let wanted = Wanted {
            states: vec![State::Queued],
            ..wanted
        };
        let mut walk = Walk::new(wanted, only);
        while let Some(page) = walk.next(&cluster.view(), PAGE).map_err(broken)? {
            domains.extend(page.into_iter().map(|found| match found {
                Found::Mail { domain, .. } | Found::Notification { domain, .. } => domain,
            }));
        }
    }
    let mut reply = wire::DeliverReply::default();
    for domain in domains {
        reply.domains.push(domain.to_string());
        if request.dry_run {
            reply.messages += query::pending(&cluster.view(), &domain).map_err(broken)?;
            continue;
        }
        let flush = Command::Flush {
            domain,
            via: "operator".into(),
        };
        match admin.propose(flush).await? {
            Reply::Flushed { messages } => reply.messages += messages,
            other => return Err(Status::internal(format!("an unexpected reply: {other:?}"))),
        }
    }
    Ok(reply)
}

/// The domains in pages. The first page has the number of messages.
pub(super) fn in_pages(reply: wire::DeliverReply) -> Vec<wire::DeliverReply> {
    let mut messages = reply.messages;
    let page = |domains| wire::DeliverReply {
        messages: std::mem::take(&mut messages),
        domains,
    };
    pages::cut(reply.domains).into_iter().map(page).collect()
}

/// The selected mail of one domain or of all. In each domain, the oldest comes first.
pub(super) fn list(
    admin: &Admin,
    request: &wire::MailListRequest,
) -> Result<mpsc::Receiver<Result<wire::Mail, Status>>, Status> {
    let cluster = admin.cluster()?;
    let only = only(&cluster, &request.domain)?;
    let limit = match request.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let mut walk = Walk::new(wanted(request)?, only);
    let (out, mails) = mpsc::channel(64);
    tokio::spawn(async move {
        let mut sent = 0;
        // Only needed for queued mail.
        let mut standings = None;
        while sent < limit {
            // Each page has its own view, so that a slow reader keeps no old state alive.
            let page = walk.next(&cluster.view(), PAGE.min(limit - sent));
            let page = match page.map_err(broken) {
                Ok(Some(page)) => page,
                Ok(None) => return,
                Err(status) => {
                    let _gone = out.send(Err(status)).await;
                    return;
                }
            };
            for found in page {
                sent += 1;
                let mut mail = shown(&found);
                if let Found::Mail {
                    domain,
                    mail: listed,
                } = &found
                {
                    if listed.state == State::Queued && standings.is_none() {
                        standings = Some(cluster.standings_and_tries().await);
                    }
                    let read = waits(&cluster, standings.as_deref(), domain, listed, &mut mail);
                    if let Err(error) = read {
                        tracing::error!(%domain, "why mail waits cannot be read: {}", error.0);
                    }
                }
                if out.send(Ok(mail)).await.is_err() {
                    return;
                }
            }
        }
    });
    Ok(mails)
}

fn wanted(request: &wire::MailListRequest) -> Result<Wanted, Status> {
    let state = |text: &String| match text.as_str() {
        "held" => Ok(State::Queued),
        "refused" => Ok(State::Refused),
        "aside" => Ok(State::OnHold),
        "deleted" => Ok(State::Deleted),
        other => Err(Status::invalid_argument(format!(
            "{other:?} is not one of held, refused, aside, deleted"
        ))),
    };
    let ago = |ms: u64| (ms > 0).then(|| Timestamp(now().0.saturating_sub(ms)));
    let before = (request.received_before_ms > 0).then_some(Timestamp(request.received_before_ms));
    let older = ago(request.older_than_ms);
    Ok(Wanted {
        states: request.states.iter().map(state).collect::<Result<_, _>>()?,
        from: request.from.clone(),
        to: request.to.clone(),
        text: String::new(),
        received_before: [before, older].into_iter().flatten().min(),
        received_after: ago(request.newer_than_ms),
        larger_than: request.larger_than,
        smaller_than: (request.smaller_than > 0).then_some(request.smaller_than),
        reply: request.reply.clone(),
        ended_after: None,
    })
}

/// Adds why a message is queued, how its primary was tried, and when the message is given back.
fn waits(
    cluster: &Cluster,
    standings: Option<&[Stands]>,
    domain: &Domain,
    listed: &Listed,
    mail: &mut wire::Mail,
) -> Result<(), KvError> {
    let view = cluster.view();
    if matches!(listed.state, State::Queued | State::Refused) {
        let policy = query::policy(&view, domain)?;
        let end = policy.expires_at(listed.envelope.received_at);
        mail.expires_at_ms = end.map_or(0, |at| at.0);
    }
    if listed.state != State::Queued {
        return Ok(());
    }
    let tried = status::Tried::of(standings.unwrap_or_default(), domain);
    (mail.tries, mail.next_try_ms, mail.why) = (tried.failed, tried.next_ms, tried.why);
    let reach = query::reach(&view, domain)?;
    if let Some(why) = reach.and_then(|reach| reach.down) {
        mail.why = why.trim_end_matches("; mail is kept").to_owned();
    }
    Ok(())
}

fn shown(found: &Found) -> wire::Mail {
    match found {
        Found::Mail { domain, mail } => {
            let row = &mail.row;
            wire::Mail {
                recipients: mail.recipients().collect(),
                attempts: row.attempts,
                last_reply: row.last_reply.clone(),
                state: mail.state.as_str().into(),
                retry_at_ms: row.retry_at.map_or(0, |at| at.0),
                discard_at_ms: row.discard_at.map_or(0, |at| at.0),
                ..about(domain, &mail.envelope)
            }
        }
        Found::Notification {
            domain,
            report,
            envelope,
        } => wire::Mail {
            attempts: report.attempts,
            last_reply: report.last_reply.clone(),
            state: "notification".into(),
            retry_at_ms: report.next_at.0,
            ..about(domain, envelope)
        },
    }
}

fn about(domain: &Domain, envelope: &Envelope) -> wire::Mail {
    wire::Mail {
        id: envelope.id.to_string(),
        domain: domain.to_string(),
        reverse_path: envelope.reverse_path.as_str().into(),
        recipients: envelope
            .recipients
            .iter()
            .map(|to| to.address.to_string())
            .collect(),
        bytes: envelope.body.len,
        received_at_ms: envelope.received_at.0,
        now_ms: now().0,
        ..wire::Mail::default()
    }
}
