//! How many connections a primary gets, and when to back off.
//!
//! Pure, and like TCP's congestion window. A primary starts with one connection, and gets another for each message that
//! it answers. A failure halves the window. After that, the window grows by one for each window of messages.

use std::time::Duration;

use holdfast_mail::routing::retry;

/// Retries back off after this many consecutive deferrals about the server itself, such as a full disk.
pub(crate) const DEFERRALS_IN_A_ROW_MAX: u32 = 20;

/// The longest back-off between two attempts at a primary that is up and defers everything.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Window {
    configured: usize,
    /// The connection limit of the primary's provider, or of the domain's policy.
    published: Option<usize>,
    size: usize,
    /// Messages answered since the size last changed. It counts only if `cautious`.
    answered_since_resize: usize,
    /// The window has been halved since the primary came up.
    cautious: bool,
    deferrals_in_a_row: u32,
    /// One of the consecutive deferrals named a rate limit.
    is_rate_limit: bool,
}

impl Window {
    /// At most `configured` connections. Zero counts as one, because otherwise no mail would be delivered.
    pub(crate) fn new(configured: usize) -> Self {
        Self {
            configured: configured.max(1),
            published: None,
            size: 1,
            answered_since_resize: 0,
            cautious: false,
            deferrals_in_a_row: 0,
            is_rate_limit: false,
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn max(&self) -> usize {
        self.cap(self.configured)
    }

    /// `connections`, or fewer if the provider accepts fewer.
    pub(crate) fn cap(&self, connections: usize) -> usize {
        self.published
            .map_or(connections, |max| max.min(connections))
    }

    pub(crate) fn limit(&mut self, published: Option<usize>) {
        self.published = published.map(|max| max.max(1));
        self.size = self.cap(self.size);
    }

    /// Notes a delivery or a permanent refusal. Returns whether the window has grown.
    pub(crate) fn answered(&mut self) -> bool {
        self.deferrals_in_a_row = 0;
        self.is_rate_limit = false;
        self.grow()
    }

    /// Counts an answered message. Returns whether the window has grown.
    pub(crate) fn grow(&mut self) -> bool {
        if self.size >= self.max() {
            return false;
        }
        self.answered_since_resize += 1;
        if self.cautious && self.answered_since_resize < self.size {
            return false;
        }
        self.answered_since_resize = 0;
        self.size += 1;
        true
    }

    /// Notes a deferral about the whole server. Returns how long to back off.
    pub(crate) fn deferred(&mut self, jitter: u32) -> Option<Duration> {
        self.shrink();
        self.deferrals_in_a_row = self.deferrals_in_a_row.saturating_add(1);
        let backoffs = self
            .deferrals_in_a_row
            .checked_sub(DEFERRALS_IN_A_ROW_MAX)?;
        Some(retry::delay(backoffs + 1, jitter).min(BACKOFF_MAX))
    }

    /// Like [`Self::deferred`], but backs off at once.
    pub(crate) fn on_rate_limit(&mut self, jitter: u32) -> Option<Duration> {
        self.is_rate_limit = true;
        self.deferrals_in_a_row = self.deferrals_in_a_row.max(DEFERRALS_IN_A_ROW_MAX - 1);
        self.deferred(jitter)
    }

    /// A flush forgets earlier deferrals, unless they named a rate limit: then one more deferral backs off again.
    pub(crate) fn flush(&mut self) {
        if !self.is_rate_limit {
            self.deferrals_in_a_row = 0;
        }
    }

    /// A connection could not be made, or broke.
    pub(crate) fn failed(&mut self) {
        self.shrink();
    }

    /// Starts with one connection again, after an outage or a change of the primary.
    pub(crate) fn reset(&mut self) {
        *self = Self {
            published: self.published,
            ..Self::new(self.configured)
        };
    }

    fn shrink(&mut self) {
        self.size = (self.size / 2).max(1);
        self.answered_since_resize = 0;
        self.cautious = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grown(window: &mut Window, messages: usize) -> usize {
        for _ in 0..messages {
            window.answered();
        }
        window.size()
    }

    #[test]
    fn a_healthy_primary_gets_one_more_connection_with_every_message() {
        let mut window = Window::new(8);
        assert_eq!(window.size(), 1);
        assert_eq!(grown(&mut window, 3), 4);
        assert_eq!(grown(&mut window, 100), 8);
        assert!(!window.answered());
    }

    #[test]
    fn trouble_halves_and_growth_is_slow_from_then_on() {
        let mut window = Window::new(8);
        grown(&mut window, 100);
        window.failed();
        assert_eq!(window.size(), 4);
        assert_eq!(grown(&mut window, 3), 4);
        assert_eq!(grown(&mut window, 1), 5);
        for _ in 0..9 {
            window.failed();
        }
        assert_eq!(window.size(), 1);
        window.reset();
        assert_eq!(grown(&mut window, 7), 8);
    }

    #[test]
    fn a_primary_that_defers_everything_gets_longer_and_longer_backoffs() {
        let mut window = Window::new(8);
        for _ in 1..DEFERRALS_IN_A_ROW_MAX {
            assert_eq!(window.deferred(0), None);
        }
        let first = window.deferred(0).unwrap();
        let second = window.deferred(0).unwrap();
        assert!(Duration::from_secs(1) < first && first < second);
        for _ in 0..100 {
            assert!(window.deferred(u32::MAX).unwrap() <= BACKOFF_MAX);
        }
        window.answered();
        assert_eq!(window.deferred(0), None);
    }

    #[test]
    fn after_a_rate_limit_there_is_a_backoff_at_once_until_the_primary_accepts_mail() {
        let mut window = Window::new(8);
        let first = window.on_rate_limit(0).unwrap();
        window.flush();
        assert!(
            window.on_rate_limit(0).unwrap() > first,
            "one try, and no more"
        );
        window.answered();
        assert_eq!(window.deferred(0), None);
    }

    #[test]
    fn earlier_deferrals_do_not_count_once_all_mail_is_to_be_tried() {
        let mut window = Window::new(8);
        for _ in 0..DEFERRALS_IN_A_ROW_MAX {
            window.deferred(0);
        }
        window.flush();
        assert_eq!(window.deferred(0), None);
    }

    #[test]
    fn a_provider_gets_no_more_connections_than_it_publishes() {
        let mut window = Window::new(10);
        grown(&mut window, 8);
        window.limit(Some(5));
        assert_eq!((window.size(), window.max(), window.cap(9)), (5, 5, 5));
        window.reset();
        assert_eq!(grown(&mut window, 100), 5);
        window.limit(None);
        assert_eq!(grown(&mut window, 100), 10);
    }

    #[test]
    fn a_window_of_none_is_one() {
        assert_eq!(Window::new(0).size(), 1);
    }
}
