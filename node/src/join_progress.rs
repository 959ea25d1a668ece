//! How much of the cluster's mail a new member has copied, and how long the rest will take.

use holdfast_admin_proto::Progress;
use holdfast_cluster::membership::MailToCopy;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct JoinProgress {
    /// The most messages that this node has lacked, and when that was last so.
    most: Option<(u64, Instant)>,
}

impl JoinProgress {
    pub(super) fn advance(&mut self, lacking: MailToCopy, now: Instant) -> Progress {
        let left = lacking.bodies;
        let most = self.most.filter(|(most, _)| *most > left);
        let (most, since) = *self.most.insert(most.unwrap_or((left, now)));
        let all = if left == 0 {
            0
        } else {
            most.max(lacking.queued)
        };
        let took_ms = u64::try_from((now - since).as_millis()).unwrap_or(u64::MAX);
        let ms_left = took_ms.saturating_mul(left).checked_div(most - left);
        Progress {
            step: "catching up as learner".into(),
            done_units: all - left,
            all_units: all,
            unit: "messages".into(),
            seconds_left: ms_left.filter(|_| left > 0).map(|ms| ms.div_ceil(1000)),
            ..Progress::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_total_is_known_from_the_start_and_the_time_left_follows_the_rate() {
        let start = Instant::now();
        let mut progress = JoinProgress::default();
        for (second, queued, bodies, expected) in [
            (0, 1000, 1000, (0, 1000, None)),
            // A snapshot has arrived, with 200 finished messages that keep their content.
            (10, 1000, 1200, (0, 1200, None)),
            (20, 1000, 1100, (100, 1200, Some(110))),
            (70, 1010, 300, (900, 1200, Some(20))),
            // Only entries of the log are left.
            (90, 1010, 0, (0, 0, None)),
        ] {
            let now = start + Duration::from_secs(second);
            let shown = progress.advance(MailToCopy { queued, bodies }, now);
            let shown = (shown.done_units, shown.all_units, shown.seconds_left);
            assert_eq!(shown, expected, "second {second}");
        }
    }
}
