//! What a customer should look at besides the queue: mail that was not delivered, and changes that may be slips.

use super::status::DomainStatus;
use super::summary::Tone;
use crate::domains::recipients::loss_sentence;
use crate::mail_search::State as MailState;
use crate::portal::page::count;

pub(super) struct Notice {
    pub(super) tone: Tone,
    pub(super) text: String,
    /// Each with its address below the domain's, and its text.
    pub(super) links: Vec<(String, &'static str)>,
    /// The messages that its buttons deliver again or dismiss. Zero: it has no buttons.
    pub(super) missed: u64,
}

/// The gravest first.
pub(super) fn of(status: &DomainStatus) -> Vec<Notice> {
    let notice = |tone, text, path: &str, link| Notice {
        tone,
        text,
        links: vec![(path.to_owned(), link)],
        missed: 0,
    };
    let mut notices = Vec::new();
    let missed = status.tally.finished.missed;
    if missed > 0 {
        let text = format!(
            "{} expired, and no sender was told.",
            count(missed, "message")
        );
        let path = "mail?state=dropped&missed=yes";
        notices.push(Notice {
            missed,
            ..notice(Tone::Bad, text, path, "Show this mail")
        });
    }
    if let Some(grace) = &status.grace {
        let mut it = notice(
            Tone::Plain,
            grace.text.clone(),
            "settings",
            "Change the lifetime",
        );
        if grace.in_grace > 0 {
            it.tone = Tone::Waiting;
            it.links.push(("grace".to_owned(), "End the grace now"));
        }
        notices.push(it);
    }
    if let Some(loss) = status.loss {
        let text = format!("Recipients: {}", loss_sentence(loss.names));
        notices.push(notice(
            Tone::Waiting,
            text,
            "recipients",
            "Show the lost names",
        ));
    }
    let ended = [
        (
            MailState::Bounced,
            "bounced to the sender",
            "Show bounced mail",
        ),
        (
            MailState::Dropped,
            "dropped without a notice to the sender",
            "Show dropped mail",
        ),
    ];
    for (state, how, link) in ended {
        let messages = status.tally.of(state);
        let is_named = state == MailState::Dropped && messages == missed;
        if messages > 0 && !is_named {
            let text = format!("Not delivered: {} {how}.", count(messages, "message"));
            let path = format!("mail?state={}", state.word());
            notices.push(notice(Tone::Plain, text, &path, link));
        }
    }
    notices
}
