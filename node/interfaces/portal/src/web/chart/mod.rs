//! Charts of mail over time, in SVG: accepted and delivered messages as pairs of bars, or a queue (`queue.rs`). The
//! labels are outside the stretched drawing, so that they keep their size on a phone.

mod queue;

use askama::Template;
use holdfast_mail::readable::grouped;

use super::filters;
use super::time::{Style, Time};
pub(crate) use queue::Timeline;
use queue::{Area, Mark};

/// The width of a pair of bars, and the height of the chart, in units of the SVG.
const SLOT: usize = 10;
const HEIGHT: u64 = 1000;

/// The least height of a bar, so that one message is visible beside thousands.
const BAR_MIN: u64 = 8;

/// The labels divide the time axis into this many parts.
pub(crate) const PARTS: usize = 4;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flow {
    pub(crate) accepted: u64,
    pub(crate) delivered: u64,
}

impl Flow {
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            accepted: self.accepted + other.accepted,
            delivered: self.delivered + other.delivered,
        }
    }
}

#[derive(Default, Template)]
#[template(path = "page/chart.html")]
pub(crate) struct Chart {
    width: usize,
    bars: Vec<Bars>,
    /// The legend of a queue. `None`: the chart has bars.
    queue: Option<String>,
    areas: Vec<Area>,
    marks: Vec<Mark>,
    /// The top of the vertical axis.
    top: u64,
    /// The labels of the time axis are either texts or times.
    times: Vec<String>,
    ticks: Vec<Time>,
    total: Flow,
    /// The beginning and the width of each shaded time.
    shades: Vec<(usize, usize)>,
    /// The legend of the shaded times.
    shade: &'static str,
}

struct Bars {
    x: usize,
    /// The heights of the two bars.
    accepted: u64,
    delivered: u64,
    title: String,
}

impl Chart {
    /// Draws one pair of bars for each flow. `time(n)` is the label for the start of pair `n`, and is also called for
    /// the end of the last pair.
    pub(crate) fn draw(flows: &[Flow], time: impl Fn(usize) -> String) -> Self {
        let most = flows.iter().map(|it| it.accepted.max(it.delivered)).max();
        let top = round_up(most.unwrap_or(0));
        let bars = |(slot, flow): (usize, &Flow)| Bars {
            x: slot * SLOT,
            accepted: height(flow.accepted, top),
            delivered: height(flow.delivered, top),
            title: format!(
                "{}: {} accepted, {} delivered",
                time(slot),
                grouped(flow.accepted),
                grouped(flow.delivered)
            ),
        };
        let non_empty = flows
            .iter()
            .enumerate()
            .filter(|(_, flow)| **flow != Flow::default());
        Self {
            width: flows.len().max(1) * SLOT,
            bars: non_empty.map(bars).collect(),
            top,
            times: axis_labels(flows.len(), time),
            total: flows.iter().copied().fold(Flow::default(), Flow::plus),
            ..Self::default()
        }
    }

    /// The labels of the vertical axis, from the top.
    fn counts(&self) -> [String; 3] {
        [self.top, self.top / 2, 0].map(grouped)
    }

    pub(crate) fn shaded(
        mut self,
        meaning: &'static str,
        is_shaded: impl Fn(usize) -> bool,
    ) -> Self {
        for slot in (0..self.width / SLOT).filter(|slot| is_shaded(*slot)) {
            match self.shades.last_mut() {
                Some((x, width)) if *x + *width == slot * SLOT => *width += SLOT,
                _ => self.shades.push((slot * SLOT, SLOT)),
            }
        }
        self.shade = meaning;
        self
    }
}

fn height(count: u64, top: u64) -> u64 {
    match count {
        0 => 0,
        count => (count.saturating_mul(HEIGHT) / top).max(BAR_MIN),
    }
}

fn axis_labels<T>(slots: usize, time: impl Fn(usize) -> T) -> Vec<T> {
    (0..=PARTS).map(|part| time(slots * part / PARTS)).collect()
}

/// The top of the vertical axis: a round, even number that is at least `most`.
fn round_up(most: u64) -> u64 {
    let unit = 10_u64.pow(most.max(1).ilog10());
    let steps = [2, 4, 6, 8, 10].map(|step: u64| step.saturating_mul(unit));
    steps.into_iter().find(|top| *top >= most).unwrap_or(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_fit_below_a_round_number_and_none_is_invisible() {
        assert_eq!(
            [0, 2, 3, 10, 95, 4001].map(round_up),
            [2, 2, 4, 20, 100, 6000]
        );
        let flow = Flow {
            accepted: 4000,
            delivered: 1,
        };
        let flows = [Flow::default(), Flow::default(), flow, Flow::default()];
        let chart = Chart::draw(&flows, |slot| slot.to_string()).shaded("gap", |slot| slot != 2);
        assert_eq!(chart.counts(), ["4,000", "2,000", "0"]);
        let bars = chart
            .bars
            .iter()
            .map(|it| (it.x, it.accepted, it.delivered));
        assert_eq!(Vec::from_iter(bars), [(20, HEIGHT, BAR_MIN)]);
        assert_eq!(chart.shades, [(0, 20), (30, 10)]);
    }
}
