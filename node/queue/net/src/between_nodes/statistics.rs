//! What is known of the connections of one channel: how many segments were lost, whether a connection needs a
//! warm-up, and why none could be opened.

use std::io;
use std::ops::Add;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::bbr_restart::{BbrAction, BbrHistory, SenderReading};
use super::{has_bbr, restart_bbr};

/// Segments count for the period in which they were sent, and for the next one.
const PERIOD: Duration = Duration::from_secs(300);

/// How often a connection that sends reads the kernel's counters.
const READ_EVERY: Duration = Duration::from_secs(1);

/// Fewer segments say nothing about a line. A quiet link sends so many in about a minute.
const SENT_MIN: u64 = 100;

/// Fewer segments are no loss: the receiver's report of a duplicate may still be on its way.
const LOST_MIN: u64 = 8;

/// Segments with data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Segments {
    /// With those that were sent again.
    pub sent: u64,
    pub sent_again: u64,
    /// Of those, the ones that the receiver had already (D-SACK, RFC 2883). A busy machine acknowledges late, and the
    /// kernel then retransmits what was not lost.
    pub duplicates: u64,
}

impl Segments {
    /// `None`: too few were sent to tell.
    pub fn lost_per_million(self) -> Option<u32> {
        if self.sent < SENT_MIN {
            return None;
        }
        let lost = self.sent_again.saturating_sub(self.duplicates);
        if lost < LOST_MIN {
            return Some(0);
        }
        u32::try_from(lost.min(self.sent) * 1_000_000 / self.sent).ok()
    }
}

impl Add for Segments {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            sent: self.sent + other.sent,
            sent_again: self.sent_again + other.sent_again,
            duplicates: self.duplicates + other.duplicates,
        }
    }
}

/// Clones share the data.
#[derive(Clone, Default)]
pub struct Statistics(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    period_began: Option<Instant>,
    this_period: Segments,
    last_period: Segments,
    has_new_bbr_connection: bool,
    has_shrunk_window: bool,
    connect_failure: Option<String>,
}

impl Statistics {
    /// The segments of the last five to ten minutes.
    pub fn segments(&self) -> Segments {
        let mut state = self.0.lock();
        state.end_old_period();
        state.last_period + state.this_period
    }

    /// Whether a connection with BBR has opened since the last call.
    pub fn take_new_bbr_connection(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_new_bbr_connection)
    }

    pub(crate) fn note_new_bbr_connection(&self) {
        self.0.lock().has_new_bbr_connection = true;
    }

    /// Whether a connection has asked for another warm-up since the last call. It keeps its own pauses between these.
    pub fn take_shrunk_window(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_shrunk_window)
    }

    /// Why the last attempt to open a connection has failed, if it has.
    pub fn connect_failure(&self) -> Option<String> {
        self.0.lock().connect_failure.clone()
    }

    pub(crate) fn note_attempt(&self, failure: Option<&io::Error>) {
        self.0.lock().connect_failure = failure.map(ToString::to_string);
    }

    fn count(&self, segments: Segments) {
        let mut state = self.0.lock();
        state.end_old_period();
        state.this_period = state.this_period + segments;
    }
}

impl State {
    fn end_old_period(&mut self) {
        let age = self.period_began.get_or_insert_with(Instant::now).elapsed();
        if age >= PERIOD {
            let ended = std::mem::take(&mut self.this_period);
            self.last_period = if age < 2 * PERIOD {
                ended
            } else {
                Segments::default()
            };
            self.period_began = Some(Instant::now());
        }
    }
}

/// A connection that counts its segments in [`Statistics`], and restarts its BBR when that has become slow.
pub struct Counted {
    stream: TcpStream,
    statistics: Statistics,
    counted: kernel::Counters,
    next_read: Instant,
    bbr: Option<BbrHistory>,
}

impl Counted {
    pub(crate) fn new(stream: TcpStream, statistics: Statistics) -> Self {
        Self {
            bbr: has_bbr(&stream).then(|| BbrHistory::new(Instant::now())),
            stream,
            statistics,
            counted: kernel::Counters::default(),
            next_read: Instant::now(),
        }
    }

    fn count_if_due(&mut self) {
        let now = Instant::now();
        if now < self.next_read {
            return;
        }
        self.next_read = now + READ_EVERY;
        while let Some(reading) = self.count()
            && let Some(action) = self.bbr.as_mut().and_then(|bbr| bbr.decide(reading, now))
        {
            match action {
                BbrAction::Restart => restart_bbr(&self.stream),
                BbrAction::WarmUp => self.statistics.0.lock().has_shrunk_window = true,
            }
        }
    }

    fn count(&mut self) -> Option<SenderReading> {
        let counters = kernel::counters(&self.stream)?;
        let before = std::mem::replace(&mut self.counted, counters);
        let segments = Segments {
            sent: counters.sent.wrapping_sub(before.sent).into(),
            sent_again: counters.sent_again.wrapping_sub(before.sent_again).into(),
            duplicates: counters.duplicates.wrapping_sub(before.duplicates).into(),
        };
        self.statistics.count(segments);
        Some(SenderReading {
            pacing_rate: counters.pacing_rate,
            window: counters.window,
            round_trip: Duration::from_micros(counters.round_trip_micros.into()),
            sent_bytes: segments.sent * u64::from(counters.segment_bytes),
            has_lost: segments.sent_again > segments.duplicates,
        })
    }
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.count_if_due();
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

mod kernel {
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::atomic::{AtomicBool, Ordering};

    use nix::sys::socket::{GetSockOpt, getsockopt};
    use nix::{getsockopt_impl, libc, sockopt_impl};
    use tokio::net::TcpStream;

    // The first 220 bytes of `struct tcp_info` in linux/tcp.h. New fields are appended.
    sockopt_impl!(
        #[allow(unreachable_pub, reason = "the macro makes the type public")]
        TcpInfo,
        GetOnly,
        libc::IPPROTO_TCP,
        libc::TCP_INFO,
        [u32; 55]
    );
    const SND_MSS: usize = 4;
    const SND_CWND: usize = 20;
    const TOTAL_RETRANS: usize = 25;
    const PACING_RATE: usize = 26;
    const MIN_RTT: usize = 37;
    const DATA_SEGS_OUT: usize = 39;
    const DSACK_DUPS: usize = 54;

    /// The numbers of segments count from the connection's opening, and wrap around.
    #[derive(Clone, Copy, Default)]
    pub(super) struct Counters {
        pub(super) sent: u32,
        pub(super) sent_again: u32,
        pub(super) duplicates: u32,
        pub(super) segment_bytes: u32,
        pub(super) window: u32,
        pub(super) pacing_rate: u64,
        pub(super) round_trip_micros: u32,
    }

    pub(super) fn counters(stream: &TcpStream) -> Option<Counters> {
        static IS_SHORT: AtomicBool = AtomicBool::new(false);
        let info = read(stream, TcpInfo, &IS_SHORT)?;
        let pacing_rate = [info[PACING_RATE], info[PACING_RATE + 1]].map(u32::to_ne_bytes);
        Some(Counters {
            sent: info[DATA_SEGS_OUT],
            sent_again: info[TOTAL_RETRANS],
            duplicates: info[DSACK_DUPS],
            segment_bytes: info[SND_MSS],
            window: info[SND_CWND],
            pacing_rate: u64::from_ne_bytes(pacing_rate.as_flattened().try_into().ok()?),
            round_trip_micros: info[MIN_RTT],
        })
    }

    /// nix panics at a shorter answer, and cannot tell its length beforehand. Linux before 4.19 gives one, and so does
    /// qemu-user, whatever version it reports.
    fn read<O: GetSockOpt>(stream: &TcpStream, option: O, is_short: &AtomicBool) -> Option<O::Val> {
        if is_short.load(Ordering::Relaxed) {
            return None;
        }
        let answer = catch_unwind(AssertUnwindSafe(|| getsockopt(stream, option)));
        if answer.is_err() && !is_short.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "this kernel's TCP_INFO is too short, so packet loss is not measured; the panic above has no other effect"
            );
        }
        answer.ok()?.ok()
    }

    #[cfg(test)]
    mod tests {
        use super::*;
        use crate::listen::Listener;

        sockopt_impl!(
            #[allow(unreachable_pub, reason = "the macro makes the type public")]
            LongerThanAnyKernels,
            GetOnly,
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            [u32; 1024]
        );

        #[tokio::test]
        async fn a_kernel_with_fewer_counters_is_asked_once_and_breaks_no_connection() {
            let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
            let stream = TcpStream::connect(listener.address().unwrap())
                .await
                .unwrap();
            let is_short = AtomicBool::new(false);
            assert!(read(&stream, TcpInfo, &is_short).is_some());
            assert!(read(&stream, LongerThanAnyKernels, &is_short).is_none());
            assert!(read(&stream, TcpInfo, &is_short).is_none());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::sleep;

    use super::*;
    use crate::listen::Listener;

    #[tokio::test]
    async fn each_segment_with_data_is_counted_once() {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let stream = TcpStream::connect(listener.address().unwrap());
        let statistics = Statistics::default();
        let mut ours = Counted::new(stream.await.unwrap(), statistics.clone());
        let (mut theirs, _) = listener.accept().await;
        for sent in 0..5 {
            ours.next_read = Instant::now();
            ours.write_u8(1).await.unwrap();
            let counted = statistics.segments();
            assert_eq!(counted.sent - counted.sent_again, sent);
            theirs.read_u8().await.unwrap();
            theirs.write_u8(1).await.unwrap();
            ours.read_u8().await.unwrap();
        }
    }

    #[test]
    fn needless_retransmissions_are_no_loss_but_a_quiet_link_shows_two_percent() {
        for (sent, sent_again, duplicates, lost) in [
            (99, 50, 0, None),
            (100, 1, 0, Some(0)),
            (300, 7, 0, Some(0)),
            (100, 10, 0, Some(100_000)),
            (500, 10, 0, Some(20_000)),
            (10_000, 484, 480, Some(0)),
            (500, 60, 50, Some(20_000)),
            // The retransmissions were in a period that is forgotten.
            (500, 0, 20, Some(0)),
        ] {
            let segments = Segments {
                sent,
                sent_again,
                duplicates,
            };
            assert_eq!(segments.lost_per_million(), lost, "{segments:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_is_forgotten_after_five_to_ten_minutes() {
        let lossy = Segments {
            sent: 100,
            sent_again: 5,
            duplicates: 1,
        };
        let statistics = Statistics::default();
        statistics.count(lossy);
        sleep(PERIOD).await;
        statistics.count(lossy);
        assert_eq!(statistics.segments(), lossy + lossy);
        sleep(PERIOD).await;
        assert_eq!(statistics.segments(), lossy);
        statistics.count(lossy);
        sleep(2 * PERIOD).await;
        assert_eq!(statistics.segments(), Segments::default());
    }
}
