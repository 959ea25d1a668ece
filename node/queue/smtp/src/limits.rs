//! The limits of the SMTP server, each with its unit and its reason.

use std::time::Duration;

/// A command line with its CRLF, bytes. RFC 5321 section 4.5.3.1.4 asks for 512. Parameters make MAIL and RCPT
/// longer (SIZE 26, BODY 17, SMTPUTF8 10, RET and ENVID 117, AUTH 500, NOTIFY and ORCPT 528), and internationalised
/// addresses are longer than ASCII ones.
pub const COMMAND_BYTES_MAX: usize = 2048;

// `holdfast_mail::address` has the limits for addresses: 255 bytes for a domain and 256 for a path (RFC 5321
// sections 4.5.3.1.2 and 4.5.3.1.3).
//
// A line of content has no limit here. RFC 5321 section 4.5.3.1.6 promises senders 1000 bytes, but longer lines
// are common. A server that cuts them makes new lines, and some of these may be single dots. So long lines are
// passed on unchanged, and only the size of the message limits them.

/// Recipients of one message. RFC 5321 section 4.5.3.1.8 asks for at least 100. The envelope is one log entry, so
/// it must be small compared with a message. Announced as RCPTMAX (RFC 9422).
pub const RECIPIENTS_MAX: usize = 1000;

/// Messages in one session, announced as MAILMAX (RFC 9422). A sender with more messages connects again. This gives
/// other senders a turn, and brings senders back to a node that was restarted.
pub const MESSAGES_MAX: usize = 1000;

/// Invalid commands in one session. A client with more of them is broken, or is not a mail client.
pub const ERRORS_MAX: usize = 20;

/// Commands after a rejected one that do not count as errors. A client that pipelines its commands (RFC 2920)
/// has sent them before it reads the rejection.
pub const EXCUSED_COMMANDS_MAX: usize = 10_000;

/// Recipients rejected with 5xx in one session. This is higher than the limit for errors, because an honest sender
/// may have a long list for a domain that has just left. It is not much higher, because spammers find addresses by
/// trying many.
pub const REJECTED_RECIPIENTS_MAX: usize = 100;

/// Recipients deferred (4xx) in one session, without those that were only too many. An honest sender whose mail
/// waits for a primary has hundreds, and tries again later. A client that guesses addresses does not stop without a
/// limit.
pub const DEFERRED_RECIPIENTS_MAX: usize = 300;

/// Recipients in one session that get "too many" (452). A mailing list server that sends all its recipients at once
/// still reaches those that were accepted before the limit (RFC 5321 section 4.5.3.1.10). Without this second
/// limit, a client that ignores the rejections would continue for ever.
pub const SURPLUS_RECIPIENTS_MAX: usize = 10_000;

/// Commands without mail between two messages: NOOP, RSET, HELO, VRFY, HELP, ETRN …, empty chunks, and rejected MAIL or
/// content. Each costs little, but the client occupies a connection slot.
pub const IDLE_COMMANDS_MAX: usize = 100;

/// The largest piece of content for the caller, bytes. A session keeps this much in memory, and its read buffer.
pub const PIECE_BYTES: usize = 64 << 10;

/// The size of the read buffer, bytes. While content that is longer than this arrives, it is [`PIECE_BYTES`].
pub const READ_BYTES: usize = 16 << 10;

/// One BDAT chunk, bytes. RFC 3030 sets no limit, but no accepted message is that long.
pub const CHUNK_BYTES_MAX: u64 = 1 << 30;

/// Content beyond the size limit that is read and dropped, bytes. An honest sender gets to its final dot and reads
/// the rejection. After this limit the connection ends.
pub const DROPPED_BYTES_MAX: u64 = 256 << 20;

/// The time for a complete command (RFC 5321 section 4.5.3.2.7: "at least 5 minutes"). Single bytes do not extend
/// it.
pub const COMMAND_TIME_MAX: Duration = Duration::from_secs(300);

/// The time for a block of [`TIMED_BLOCK_BYTES`] or the end of the content. RFC 5321 section 4.5.3.2.5 lets senders
/// wait 3 minutes within one block; this limit is 5.
pub const CONTENT_TIME_MAX: Duration = Duration::from_secs(300);

/// The content that extends the time by [`CONTENT_TIME_MAX`], bytes. So a sender needs at least 500 bytes a second.
/// Any network that can carry mail is faster.
pub const TIMED_BLOCK_BYTES: u64 = 150_000;

/// The time for a TLS handshake after STARTTLS. RFC 3207 names none; a minute is enough for slow hosts.
pub const TLS_TIME_MAX: Duration = Duration::from_secs(60);
