//! One outage in words and as a drawing. One list of events feeds both, so their numbers and times agree.

use std::ops::Range;
use std::time::Duration;

use holdfast_ledger::{Outage, QueuePoint};
use holdfast_mail::Timestamp;
use holdfast_operations::whereabouts::why_down;

use crate::page::{count, grouped};
use crate::web::chart::{Chart, Timeline};

/// The times of a shorter outage have seconds.
const SHORT: Duration = Duration::from_secs(10 * 60);

/// Short returns that get a mark. Without one, mail that was delivered in between looks lost.
const RETURNS_MARKED_MAX: usize = 4;

/// The margin before and after an outage is its length divided by this.
const MARGIN_DIVISOR: u64 = 8;

pub(super) struct Report {
    /// The class in `style.css`.
    pub(super) tone: &'static str,
    pub(super) outage: Outage,
    pub(super) downtime: Duration,
    pub(super) mail: String,
    pub(super) delivery_time: Option<Duration>,
    /// `None`: no mail has waited, or no curve is stored.
    pub(super) chart: Option<Chart>,
    /// The time and the text of each mark.
    pub(super) events: Vec<(Timestamp, String)>,
    pub(super) has_seconds: bool,
    /// Why the first check failed, as the end of a sentence about the server.
    pub(super) cause: &'static str,
}

impl Report {
    pub(super) fn new(outage: &Outage, curve: &[QueuePoint], now: Timestamp) -> Self {
        let events = events(outage, curve);
        let marks = Vec::from_iter(events.iter().map(|(at, _)| at.0));
        let end = drawn_until(outage, &marks, now);
        let has_seconds = end.since(outage.since) < SHORT;
        let most = curve.iter().map(|point| point.messages).max();
        let chart = most.filter(|most| *most > 0).map(|most| {
            let margin = end.0.saturating_sub(outage.since.0) / MARGIN_DIVISOR;
            let mut span = outage.since.0.saturating_sub(margin)..end.0;
            let mut points =
                Vec::from_iter(curve.iter().map(|point| (point.at_ms, point.messages)));
            // The line goes on at zero, so that its fall is not on the edge.
            if outage.until.is_some() && outage.waiting == 0 {
                span.end += margin;
                points.push((span.end, 0));
            }
            let timeline = Timeline {
                span,
                has_seconds,
                points,
                shades: downtimes(outage, curve),
                shade: "Your server was down",
                marks,
            };
            Chart::of_timeline(
                format!("Messages here, {} at most", grouped(most)),
                timeline,
            )
        });
        Self {
            tone: match outage {
                Outage { until: None, .. } | Outage { waiting: 1.., .. } => "waiting",
                Outage {
                    bounced: 0,
                    dropped: 0,
                    ..
                } => "good",
                _ => "plain",
            },
            outage: outage.clone(),
            downtime: outage.downtime(now),
            mail: mail(outage),
            delivery_time: delivery_time(outage, curve),
            chart,
            events,
            has_seconds,
            cause: why_down(outage.how),
        }
    }
}

/// From the server's return, or from the end of a pause, to the last delivery. `None` unless all mail was delivered
/// after that.
fn delivery_time(outage: &Outage, curve: &[QueuePoint]) -> Option<Duration> {
    let began = outage.until.max(outage.resumed_at)?;
    let ended = emptied_at(outage, curve).filter(|ended| *ended >= began)?;
    (outage.delivered == outage.messages()).then(|| ended.since(began).max(Duration::from_secs(1)))
}

/// In the order of their times.
fn events(outage: &Outage, curve: &[QueuePoint]) -> Vec<(Timestamp, String)> {
    let downtimes = downtimes(outage, curve);
    let marked = downtimes.windows(2).take(RETURNS_MARKED_MAX);
    let returns = u64::from(outage.returns).saturating_sub(outage.until.is_some().into());
    let mut down = "Your server went down".to_owned();
    if returns > marked.len() as u64 {
        down += &format!(", with {} later", count(returns, "short return"));
    }
    let emptied = match outage.bounced + outage.dropped {
        0 => "All mail was delivered".to_owned(),
        others => format!(
            "No mail was left here, with {} not delivered",
            count(others, "message")
        ),
    };
    let all = [
        (Some(outage.since), down),
        (outage.notified_at, "We sent you a notice".to_owned()),
        (
            outage.links_mailed_at,
            "Inbox sign-in links were mailed".to_owned(),
        ),
        (outage.until, "Your server came back".to_owned()),
        (outage.resumed_at, "The delivery pause ended".to_owned()),
        (emptied_at(outage, curve), emptied),
    ];
    let mut events = Vec::from_iter(all.into_iter().filter_map(|(at, what)| Some((at?, what))));
    for pair in marked {
        events.push((
            Timestamp(pair[0].end),
            "Your server was back for a short time".to_owned(),
        ));
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

/// If no mail waited at the last return, the queue was emptied in a short return before.
fn emptied_at(outage: &Outage, curve: &[QueuePoint]) -> Option<Timestamp> {
    let counted = outage.emptied_at()?;
    let last_with_mail = curve.iter().rposition(|point| point.messages > 0);
    let first_without = last_with_mail.and_then(|at| curve.get(at + 1));
    Some(first_without.map_or(counted, |point| Timestamp(point.at_ms)))
}

/// Mail on hold can stay for weeks. That time gets at most half of the drawing.
fn drawn_until(outage: &Outage, marks: &[u64], now: Timestamp) -> Timestamp {
    let times = marks
        .iter()
        .copied()
        .map(Timestamp)
        .chain(outage.counted_at);
    let last = times.max().unwrap_or(outage.since);
    match outage {
        Outage { until: None, .. } => now.max(last),
        Outage { waiting: 1.., .. } => now.max(last).min(last.plus(last.since(outage.since))),
        _ => last,
    }
}

fn downtimes(outage: &Outage, curve: &[QueuePoint]) -> Vec<Range<u64>> {
    let mut all = Vec::new();
    let mut down_since = Some(outage.since.0);
    for point in curve {
        if point.is_down {
            down_since.get_or_insert(point.at_ms);
        } else if let Some(since) = down_since.take() {
            all.push(since..point.at_ms);
        }
    }
    all.extend(down_since.map(|since| since..u64::MAX));
    // A long curve may have lost the point of the last return.
    if let Some((last, until)) = all.last_mut().zip(outage.until) {
        last.end = last.end.min(until.0);
    }
    all
}

fn mail(outage: &Outage) -> String {
    let fates = [
        (outage.delivered, "delivered"),
        (outage.waiting, "still here"),
        (outage.bounced, "bounced"),
        (outage.dropped, "dropped or deleted"),
    ];
    let fates = fates.iter().filter(|(number, _)| *number > 0);
    let fates = Vec::from_iter(fates.map(|(number, fate)| format!("{} {fate}", grouped(*number))));
    match outage.messages() {
        0 if outage.until.is_none() => "No mail has arrived so far.".to_owned(),
        0 => "No mail arrived.".to_owned(),
        all if all == outage.delivered => {
            format!("We kept and delivered {}.", count(all, "message"))
        }
        all if all == outage.waiting => {
            format!("We are keeping {} for you.", count(all, "message"))
        }
        all => format!("We kept {}: {}.", count(all, "message"), fates.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::Seq;
    use holdfast_ledger::customers::notice::EventKind;

    use super::*;

    fn minute(number: u64) -> Timestamp {
        Timestamp(1_800_000_000_000 + number * 60_000)
    }

    fn night() -> Outage {
        Outage {
            how: holdfast_mail::Unreached::Refused,
            id: Seq(1),
            since: minute(0),
            until: Some(minute(90)),
            up: Duration::ZERO,
            returns: 1,
            why: String::new(),
            notify_after: Duration::ZERO,
            is_repeat: false,
            last_seq: Seq(9),
            waiting: 0,
            delivered: 7,
            bounced: 0,
            dropped: 0,
            announced: EventKind::BacklogDelivered,
            links_mailed_at: Some(minute(15)),
            notified_at: Some(minute(30)),
            counted_at: Some(minute(100)),
            resumed_at: None,
        }
    }

    fn point((at, messages, is_down): (u64, u64, bool)) -> QueuePoint {
        QueuePoint {
            at_ms: minute(at).0,
            messages,
            is_down,
        }
    }

    #[test]
    fn each_event_is_told_and_marked_at_its_time() {
        let curve = [(0, 0, true), (90, 7, false), (100, 0, false)].map(point);
        let report = Report::new(&night(), &curve, minute(9_000));
        let chart = report.chart.unwrap().to_string();
        let expected = [
            (0, "Your server went down"),
            (15, "Inbox sign-in links were mailed"),
            (30, "We sent you a notice"),
            (90, "Your server came back"),
            (100, "All mail was delivered"),
        ];
        assert_eq!(
            report.events,
            expected.map(|(at, what)| (minute(at), what.to_owned()))
        );
        for (at, _) in expected {
            assert!(
                chart.contains(&format!(r#"class="pin" x1="{}""#, 100 + at * 8)),
                "{chart}"
            );
        }
        assert!(chart.contains("7 at most") && chart.contains(r#"x="100" width="720""#));
        assert!(chart.contains("L900 1000L1000 1000"), "{chart}");
        assert_eq!(report.delivery_time, Some(Duration::from_secs(600)));
        assert!(Report::new(&night(), &[], minute(9_000)).chart.is_none());
    }

    #[test]
    fn all_mail_counts_as_delivered_only_if_it_is() {
        let curve = [
            (10, 7, false),
            (11, 0, false),
            (12, 0, true),
            (90, 0, false),
        ]
        .map(point);
        assert_eq!(emptied_at(&night(), &curve), Some(minute(11)));
        let last = |outage: Outage| events(&outage, &[]).pop().unwrap().1;
        assert_eq!(
            last(Outage {
                waiting: 1,
                ..night()
            }),
            "Your server came back"
        );
        assert_eq!(
            last(Outage {
                delivered: 0,
                ..night()
            }),
            "Your server came back"
        );
        assert_eq!(
            last(Outage {
                until: None,
                ..night()
            }),
            "We sent you a notice"
        );
        assert!(
            last(Outage {
                bounced: 2,
                ..night()
            })
            .ends_with("2 messages not delivered")
        );
    }

    #[test]
    fn a_short_return_is_marked_and_held_mail_does_not_squeeze_the_drawing() {
        let curve = [(0, 0, true), (10, 1, false), (12, 1, true), (90, 7, false)].map(point);
        assert_eq!(
            downtimes(&night(), &curve),
            [minute(0).0..minute(10).0, minute(12).0..minute(90).0]
        );
        let (at, what) = events(&night(), &curve).remove(1);
        assert_eq!(
            (at, what.as_str()),
            (minute(10), "Your server was back for a short time")
        );
        let held = Outage {
            waiting: 1,
            ..night()
        };
        assert_eq!(drawn_until(&held, &[], minute(9_000)), minute(200));
    }
}
