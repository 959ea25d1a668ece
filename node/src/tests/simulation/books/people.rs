//! The people who work on the customer's mail, at one node.

use std::time::Duration;

use holdfast_cluster::simulation::Shared;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Disposal, PolicyChange, Primary, Reply, State, query};
use holdfast_operations::Person;
use holdfast_operations::domains::recipients::Mode;
use holdfast_operations::mail_action::{self, Action, Selection};
use holdfast_operations::mail_search::{MailFilter, Rights, Search};
use holdfast_system::random;
use tokio::time::{Instant, sleep};

use super::{BooksPhase, LIFETIME, PRIMARY_NAME, Who, domain, pick, with};

/// The earliest time of the mistaken change.
const MISTAKE: Duration = Duration::from_secs(20);

fn elapsed(history: &Shared) -> Duration {
    let history = history.lock();
    history.elapsed()
}

/// Looks at the domain every second, and sometimes does something.
pub(super) async fn operate(cluster: Cluster, history: Shared) {
    loop {
        sleep(Duration::from_secs(1)).await;
        let (now, phase) = (elapsed(&history), with(&history, |books| books.phase));
        with(&history, |books| books.look_at(&cluster));
        let (is_set_up, is_shortened, is_fixed) = with(&history, |books| {
            (books.is_set_up, books.is_shortened, books.is_fixed)
        });
        if !is_set_up {
            let is_set_up = set_up(&cluster).await;
            with(&history, |books| books.is_set_up |= is_set_up);
        } else if phase == BooksPhase::Redelivering {
            redeliver(&cluster, &history).await;
        } else if phase == BooksPhase::Fixing {
            if !is_fixed && set_lifetime(&cluster, LIFETIME).await {
                with(&history, |books| books.is_fixed = true);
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
                    propose(&cluster, Command::EvictContent { content_bytes: 0 }).await;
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
    let add = Command::SetDomain {
        domain: domain(),
        primary: Primary {
            host: PRIMARY_NAME.into(),
            port: 25,
        },
        must_be_new: false,
        must_exist: false,
    };
    let change = PolicyChange {
        probation_ms: Some(pick(&[0, 8_000])),
        quota_messages: Some(40),
        keep_delivered_ms: Some(pick(&[0, 86_400_000])),
        // By default, the nodes would accept almost nothing while the server is up.
        defer: Some(false),
        ..Mode::Any.change()
    };
    let domain = domain();
    propose(cluster, add).await
        && propose(cluster, Command::SetPolicy { domain, change }).await
        && set_lifetime(cluster, LIFETIME).await
}

async fn set_lifetime(cluster: &Cluster, lifetime: Duration) -> bool {
    let change = PolicyChange {
        lifetime_ms: lifetime.as_millis().try_into().ok(),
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
            let number = books.number_of(&cluster.view(), row.id);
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
    // An old state may list content that has been evicted since.
    if !cluster.read_barrier().await {
        return;
    }
    let finished = query::finished(&cluster.view(), &domain(), None, usize::MAX).unwrap();
    let (mut ids, mut recipients): (_, Vec<Who>) = (Vec::new(), Vec::new());
    with(history, |books| {
        books.look_at(cluster);
        for mail in finished.iter().filter(|mail| mail.has_content()) {
            let number = books.number_of(&cluster.view(), mail.message);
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
