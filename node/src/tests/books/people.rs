//! The senders and the operators at one host.

use std::time::Duration;

use holdfast_cluster::acceptor::{Outcome, Sender};
use holdfast_cluster::simulation::Shared;
use holdfast_context::Cluster;
use holdfast_fixtures::ledger::local_primary;
use holdfast_ledger::{Command, Disposal, PolicyChange, Reply, State, query};
use holdfast_mail::{Address, Authentication, Envelope, Proof, Recipient, ReversePath};
use holdfast_operations::Person;
use holdfast_operations::mail_action::{self, Action, Selection};
use holdfast_operations::mail_search::{MailFilter, Rights, Search};
use holdfast_system::random;
use tokio::time::{Instant, sleep};

use super::{Answer, DOMAIN, LIFETIME, MENDED, Message, REDELIVERY, Who, domain, with};

/// The earliest time of the mistaken change.
const MISTAKE: Duration = Duration::from_secs(20);

fn pick<T: Copy>(values: &[T]) -> T {
    values[usize::from(random::<1>()[0]) % values.len()]
}

fn elapsed(history: &Shared) -> Duration {
    let history = history.lock();
    history.elapsed()
}

/// One message after the other. Most are a series of one sender to one mailbox.
pub(super) async fn send(cluster: Cluster, history: Shared) {
    let regular = format!("node{}@proven.example", cluster.me().id);
    let mut last = None;
    while elapsed(&history) < MENDED {
        sleep(Duration::from_millis(pick(&[0, 0, 0, 2_500]))).await;
        if !with(&history, |books| books.is_set_up) {
            sleep(Duration::from_millis(200)).await;
            continue;
        }
        let (from, proof, to) = match pick(&[0, 0, 0, 0, 0, 1, 2, 3, 4]) {
            0 => (&regular[..], Proof::Proven, &["ann"][..]),
            1 => ("joe@proven.example", Proof::Proven, troubled()),
            2 => ("joe@unknown.example", Proof::Unknown, troubled()),
            3 => ("unreachable@unknown.example", Proof::Unknown, troubled()),
            _ => ("joe@forged.example", Proof::Forged, troubled()),
        };
        let is_regular = from == regular;
        let mut draft = cluster.acceptor().begin();
        let message = Message {
            id: draft.id(),
            from: from.to_owned(),
            proof,
            to: to.iter().map(|to| format!("{to}@{DOMAIN}")).collect(),
            is_spam: !is_regular && pick(&[true, false, false]),
            answer: Answer::None,
            follows: last.filter(|_| is_regular),
            is_protected: false,
        };
        let address = |text: &str| Address::parse(text, false).unwrap();
        let recipients = message.to.iter().map(|to| Recipient::new(address(to)));
        let recipients = recipients.collect();
        let number = with(&history, |books| {
            books.messages.push(message);
            books.messages.len() - 1
        });
        let content = format!("Message-ID: <letter-{number}@a.example>\r\n\r\nHello.\r\n");
        draft.write(content.into()).unwrap();
        let envelope = |body| Envelope {
            reverse_path: ReversePath::Mailbox(address(from)),
            authentication: Some(Authentication {
                proof,
                ..Authentication::by_login()
            }),
            ..Envelope::new(body, recipients)
        };
        let answer = match draft.commit(Sender::default(), envelope).await {
            Outcome::Accepted(_) => Answer::Accepted,
            Outcome::Refused(_) => Answer::Refused,
            Outcome::Unknown(_) => Answer::None,
        };
        with(&history, |books| {
            books.messages[number].answer = answer;
            books.messages[number].is_protected = !books.is_shortened;
        });
        if is_regular && answer == Answer::Accepted {
            last = Some(number);
        }
    }
}

fn troubled() -> &'static [&'static str] {
    pick(&[&["gone"][..], &["full"], &["bob"], &["gone", "full", "bob"]])
}

/// Looks at the domain every second, and sometimes does something.
pub(super) async fn operate(cluster: Cluster, history: Shared) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let now = elapsed(&history);
        with(&history, |books| books.look_at(&cluster));
        let (is_set_up, is_shortened, is_mended) = with(&history, |books| {
            (books.is_set_up, books.is_shortened, books.is_mended)
        });
        if !is_set_up {
            let is_set_up = set_up(&cluster).await;
            with(&history, |books| books.is_set_up |= is_set_up);
        } else if now >= REDELIVERY {
            redeliver(&cluster, &history).await;
        } else if now >= MENDED {
            if !is_mended && set_lifetime(&cluster, LIFETIME).await {
                with(&history, |books| books.is_mended = true);
                let domain = domain();
                let via = "operator".to_owned();
                propose(&cluster, Command::Flush { domain, via }).await;
            }
        } else if now >= MISTAKE && !is_shortened && pick(&[true, false, false, false]) {
            with(&history, |books| books.is_shortened = true);
            set_lifetime(&cluster, Duration::from_secs(10)).await;
        } else {
            match random::<1>()[0] % 32 {
                0..=2 => end_a_row(&cluster, &history, Disposal::Delete, State::Refused).await,
                3 => end_a_row(&cluster, &history, Disposal::Discard, State::Queued).await,
                4 => {
                    with(&history, |books| books.has_evicted = true);
                    propose(&cluster, Command::GiveWay { content_bytes: 0 }).await;
                }
                _ => {}
            }
        }
    }
}

async fn propose(cluster: &Cluster, command: Command) -> bool {
    let reply = cluster.propose(command, Instant::now() + Duration::from_secs(5));
    reply.await.is_ok_and(|it| !matches!(it, Reply::Refused(_)))
}

async fn set_up(cluster: &Cluster) -> bool {
    let add = local_primary(domain(), 1);
    let change = PolicyChange {
        probation_ms: Some(pick(&[0, 8_000])),
        quota_messages: Some(40),
        keep_delivered_ms: Some(pick(&[0, 86_400_000])),
        ..PolicyChange::default()
    };
    let domain = domain();
    propose(cluster, add).await
        && propose(cluster, Command::SetPolicy { domain, change }).await
        && set_lifetime(cluster, LIFETIME).await
}

async fn set_lifetime(cluster: &Cluster, lifetime: Duration) -> bool {
    let change = PolicyChange {
        hold_ms: lifetime.as_millis().try_into().ok(),
        ..PolicyChange::default()
    };
    let domain = domain();
    propose(cluster, Command::SetPolicy { domain, change }).await
}

async fn act(cluster: &Cluster, how: Disposal, states: &[State], selection: Selection) -> bool {
    let person = Person {
        who: "ann".into(),
        from: "192.0.2.1".into(),
    };
    let action = Action {
        how,
        states: states.to_vec(),
        by: person.who.clone(),
        dry_run: false,
    };
    let domain = domain();
    let done = mail_action::run(cluster, &person, &action, Some(&domain), selection);
    done.await.is_ok()
}

/// Acts on the first row of a list whose recipients cannot change their rows before the command arrives.
async fn end_a_row(cluster: &Cluster, history: &Shared, how: Disposal, state: State) {
    let search = Search::new(Rights::operator(), MailFilter::in_states([state]));
    let page = search.oldest(&cluster.view(), &domain(), None, 50).unwrap();
    let chosen = with(history, |books| {
        page.rows.iter().find_map(|row| {
            let number = books.number_of(row.id);
            let message = &books.messages[number];
            let is_settled = match state {
                State::Refused => !message.is_spam,
                _ => message.to.len() == 1,
            };
            is_settled.then(|| {
                let shown = || row.addresses().map(|to| (number, to.to_owned()));
                books.ended_by_hand.extend(shown());
                if how == Disposal::Delete {
                    books.deleted.extend(shown());
                }
                row.id
            })
        })
    });
    if let Some(id) = chosen {
        act(cluster, how, &[state], Selection::Ids(vec![id])).await;
    }
}

/// Redelivers all undelivered mail that has its content.
async fn redeliver(cluster: &Cluster, history: &Shared) {
    let finished = query::finished(&cluster.view(), &domain(), None, usize::MAX).unwrap();
    let (mut ids, mut recipients): (_, Vec<Who>) = (Vec::new(), Vec::new());
    with(history, |books| {
        books.look_at(cluster);
        for mail in finished.iter().filter(|mail| mail.has_content()) {
            let number = books.number_of(mail.message);
            let undelivered = mail.recipients.iter();
            let undelivered = undelivered.filter(|to| to.fate.state() != State::Delivered);
            let before = recipients.len();
            recipients.extend(undelivered.map(|to| (number, to.address.clone())));
            ids.extend((recipients.len() > before).then_some(mail.message));
        }
    });
    if !ids.is_empty() && act(cluster, Disposal::Redeliver, &[], Selection::Ids(ids)).await {
        with(history, |books| books.redelivered.extend(recipients));
    }
}
