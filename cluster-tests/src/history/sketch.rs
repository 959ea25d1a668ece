//! Histories for the tests of the rules. Their seconds are exact.

use super::*;

/// Attempt `attempt` of letter `letter` from `s@sender.test` to `to`.
pub(crate) fn attempt(attempt: u64, letter: u64, to: &[&str]) -> Event {
    Event::Attempt {
        attempt: AttemptId(attempt),
        letter,
        node: "n1".into(),
        reverse_path: "s@sender.test".into(),
        parameters: vec!["BODY=8BITMIME".into()],
        recipients: to.iter().map(ToString::to_string).collect(),
        digest: digest(attempt),
    }
}

/// An attempt at another node than `n1`.
pub(crate) fn attempt_at(node: &str, attempt: u64, to: &[&str]) -> Event {
    let mut event = self::attempt(attempt, attempt, to);
    if let Event::Attempt { node: at, .. } = &mut event {
        *at = node.into();
    }
    event
}

pub(crate) fn replied(attempt: u64, code: u16) -> Event {
    Event::Replied {
        attempt: AttemptId(attempt),
        stage: Stage::AfterTheDot,
        code,
    }
}

pub(crate) fn closed(attempt: u64, stage: Stage) -> Event {
    Event::Closed {
        attempt: AttemptId(attempt),
        stage,
    }
}

pub(crate) fn delivered(attempt: u64, to: &[&str]) -> Event {
    Event::Delivered {
        number: attempt,
        attempt: Some(AttemptId(attempt)),
        id: Some(format!("M{attempt}")),
        primary: to[0].split('@').nth(1).unwrap().into(),
        by: "n1".into(),
        reverse_path: "s@sender.test".into(),
        parameters: vec!["BODY=8BITMIME".into()],
        recipients: to.iter().map(ToString::to_string).collect(),
        digest: digest(attempt),
    }
}

/// An attempt with its 250, which names the message.
pub(crate) fn accepted(attempt: u64, from: &str, to: &[&str]) -> [Event; 3] {
    let mut begun = self::attempt(attempt, attempt, to);
    if let Event::Attempt { reverse_path, .. } = &mut begun {
        *reverse_path = from.into();
    }
    let named = Event::Named {
        attempt: AttemptId(attempt),
        id: format!("M{attempt}"),
    };
    [begun, named, replied(attempt, 250)]
}

pub(crate) fn asked(recipient: &str, answer: Answer) -> Event {
    Event::Asked {
        recipient: recipient.into(),
        by: "n1".into(),
        answer,
    }
}

pub(crate) fn began(fault: Fault) -> Event {
    Event::FaultBegan {
        fault,
        nodes: vec!["n1".into()],
    }
}

/// The reliable primary of `example.test` at this port comes or goes.
pub(crate) fn serves(port: u16, is_up: bool) -> Event {
    Event::Serves {
        domain: "example.test".into(),
        port,
        is_up,
        is_reliable: true,
    }
}

/// A history of events with their seconds, in any order.
pub(crate) fn timed(mut events: Vec<(f64, Event)>) -> History {
    events.insert(0, (0.0, Event::Alone));
    events.sort_by(|a, b| a.0.total_cmp(&b.0));
    events.into_iter().collect()
}

/// A history with one event a second.
pub(crate) fn history(events: &[Event]) -> History {
    timed((0..).map(f64::from).zip(events.to_vec()).collect())
}

/// The same run beside other tests.
pub(crate) fn shared(history: &History) -> History {
    let others = history.timed().filter(|(_, event)| **event != Event::Alone);
    others.map(|(at, event)| (at, event.clone())).collect()
}

fn digest(attempt: u64) -> Digest {
    Digest::compute(&attempt.to_be_bytes())
}
