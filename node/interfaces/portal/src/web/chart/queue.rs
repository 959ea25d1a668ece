//! The length of a queue over time, as a line with the area below it, and with numbered marks.

use std::ops::Range;

use holdfast_mail::Timestamp;

use super::{Chart, HEIGHT, SLOT, Style, Time, axis_labels, height, round_up};

/// The width of a chart whose points can be at any time, in units of the SVG.
const WIDTH: u64 = 1000;

/// The least distance of two marks' numbers, in units of the SVG. They do not touch on a phone.
const MARK_GAP: u64 = 100;

/// A stretch of the curve without a gap, as SVG paths.
pub(super) struct Area {
    pub(super) line: String,
    pub(super) filled: String,
}

impl Area {
    fn draw(points: &[(u64, u64)], top: u64) -> Option<Self> {
        let (first, last) = (points.first()?.0, points.last()?.0);
        let corner =
            |&(x, messages): &(u64, u64)| format!("{x} {}", HEIGHT - height(messages, top));
        let line = format!("M{}", Vec::from_iter(points.iter().map(corner)).join("L"));
        Some(Self {
            filled: format!("{line}L{last} {HEIGHT}H{first}Z"),
            line,
        })
    }
}

pub(super) struct Mark {
    pub(super) x: u64,
    /// Where its number stands.
    label_x: u64,
}

impl Mark {
    pub(super) fn foot(&self) -> String {
        percent(self.x)
    }

    pub(super) fn head(&self) -> String {
        percent(self.label_x)
    }
}

fn percent(x: u64) -> String {
    format!("{:.1}%", x as f64 * 100.0 / WIDTH as f64)
}

/// A queue in a span of time. All times are in milliseconds since 1970, and in order.
pub(crate) struct Timeline {
    pub(crate) span: Range<u64>,
    /// The labels of the beginning and the end have seconds.
    pub(crate) has_seconds: bool,
    /// Times with their number of messages.
    pub(crate) points: Vec<(u64, u64)>,
    pub(crate) shades: Vec<Range<u64>>,
    /// The legend of the shaded times.
    pub(crate) shade: &'static str,
    /// These get the numbers from 1. The page explains them.
    pub(crate) marks: Vec<u64>,
}

impl Chart {
    /// Draws a value for each slot, and a gap for `None`. `time` is as for [`Self::draw`].
    pub(crate) fn of_queue_slots(
        legend: String,
        slots: &[Option<u64>],
        time: impl Fn(usize) -> Time,
    ) -> Self {
        let mut stretches = Vec::new();
        let mut x = 0;
        for run in slots.chunk_by(|left, right| left.is_some() == right.is_some()) {
            let mut points = Vec::new();
            for slot in run {
                let end = x + SLOT as u64;
                if let Some(messages) = *slot {
                    points.extend([(x, messages), (end, messages)]);
                }
                x = end;
            }
            stretches.push(points);
        }
        Self {
            width: slots.len().max(1) * SLOT,
            ticks: axis_labels(slots.len(), time),
            ..Self::of_stretches(legend, &stretches)
        }
    }

    pub(crate) fn of_timeline(legend: String, timeline: Timeline) -> Self {
        let start = timeline.span.start;
        let length = timeline.span.end.saturating_sub(start).max(1);
        let x = |at: u64| at.saturating_sub(start).min(length).saturating_mul(WIDTH) / length;
        let points = Vec::from_iter(
            timeline
                .points
                .iter()
                .map(|&(at, messages)| (x(at), messages)),
        );
        let shade = |time: &Range<u64>| {
            let width = x(time.end).saturating_sub(x(time.start));
            (x(time.start) as usize, width.max(1) as usize)
        };
        let style = if timeline.has_seconds {
            Style::Second
        } else {
            Style::Minute
        };
        Self {
            width: WIDTH as usize,
            ticks: [start, timeline.span.end]
                .map(|at| Time::new(Timestamp(at), style))
                .into(),
            shades: timeline.shades.iter().map(shade).collect(),
            shade: timeline.shade,
            marks: spread(timeline.marks.iter().map(|at| x(*at))),
            ..Self::of_stretches(legend, &[points])
        }
    }

    fn of_stretches(legend: String, stretches: &[Vec<(u64, u64)>]) -> Self {
        let most = stretches.iter().flatten().map(|point| point.1).max();
        // The line stays below the top, so that a steady queue does not look full.
        let top = round_up(most.unwrap_or(0).saturating_add(1));
        Self {
            top,
            queue: Some(legend),
            areas: Vec::from_iter(
                stretches
                    .iter()
                    .filter_map(|points| Area::draw(points, top)),
            ),
            ..Self::default()
        }
    }
}

/// Moves numbers apart that would cover each other: to the right, and then back from the right edge.
fn spread(positions: impl Iterator<Item = u64>) -> Vec<Mark> {
    let mut marks: Vec<Mark> = Vec::new();
    for x in positions {
        let label_x = x.max(marks.last().map_or(0, |last| last.label_x + MARK_GAP));
        marks.push(Mark { x, label_x });
    }
    let mut limit = WIDTH;
    for mark in marks.iter_mut().rev() {
        mark.label_x = mark.label_x.min(limit);
        limit = mark.label_x.saturating_sub(MARK_GAP);
    }
    marks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_marks_keep_their_time_and_get_room_for_their_numbers() {
        let marks = spread([0, 5, 500, 999, 1000].into_iter());
        assert_eq!(
            Vec::from_iter(marks.iter().map(|mark| (mark.x, mark.label_x))),
            [(0, 0), (5, 100), (500, 500), (999, 900), (1000, 1000)]
        );
    }

    #[test]
    fn a_slot_without_a_value_is_a_gap_and_not_an_empty_queue() {
        let slots = [Some(0), Some(2), None, Some(1)];
        let tick = |slot: usize| crate::web::time::tick(Timestamp(slot as u64));
        let chart = Chart::of_queue_slots(String::new(), &slots, tick);
        assert_eq!(
            Vec::from_iter(chart.areas.iter().map(|area| area.line.as_str())),
            ["M0 1000L10 1000L10 500L20 500", "M30 750L40 750"]
        );
    }
}
