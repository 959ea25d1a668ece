//! What must be true for any bytes, from any sender.
//!
//! A target is a function of bytes. It panics if a rule is broken. The same functions run in two ways: [`play`] replays
//! the corpus and seeded mutations of it on every test run, and `ops/dev/fuzz TARGET SECONDS` looks for new inputs by
//! coverage. `cost.rs` has the targets for memory and time. An input that fails belongs into `corpus/TARGET/`, which
//! every test run replays.

mod apply;
mod choices;
pub mod cost;
mod dsn;
mod entries;
mod finger;
mod message;
mod mime;
mod play;
mod random;
mod records;
mod smtp;
mod words;

pub use apply::apply;
pub use choices::Choices;
pub use dsn::dsn;
pub use entries::entries;
pub use finger::finger;
pub use message::message;
pub use play::{Target, play, seed, times};
pub use random::Random;
pub use records::records;
pub use smtp::bdat::bdat;
pub use smtp::identity::identity;
pub use smtp::primary::primary;
pub use smtp::reference::{
    ENDS_OF_DATA, TRUE_ENDS, content, is_strict, lenient_ends, repaired, stuffed,
};
pub use smtp::session::session;
pub use smtp::seven_bit::seven_bit;
pub use smtp::starttls::starttls;
use smtp::{primary, reference, server, seven_bit};
pub use words::words;

/// Every target, the words its inputs are made of, and how many inputs a test run tries.
pub const TARGETS: &[Target] = &[
    Target {
        name: "session",
        run: session,
        words: server::WORDS,
        rounds: 120_000,
    },
    Target {
        name: "identity",
        run: identity,
        words: reference::WORDS,
        rounds: 80_000,
    },
    Target {
        name: "bdat",
        run: bdat,
        words: reference::WORDS,
        rounds: 150_000,
    },
    Target {
        name: "starttls",
        run: starttls,
        words: server::WORDS,
        rounds: 80_000,
    },
    Target {
        name: "primary",
        run: primary,
        words: primary::WORDS,
        rounds: 600_000,
    },
    Target {
        name: "words",
        run: words,
        words: words::WORDS,
        rounds: 400_000,
    },
    Target {
        name: "finger",
        run: finger,
        words: finger::WORDS,
        rounds: 600_000,
    },
    Target {
        name: "dsn",
        run: dsn,
        words: dsn::WORDS,
        rounds: 70_000,
    },
    Target {
        name: "entries",
        run: entries,
        words: &[],
        rounds: 400_000,
    },
    Target {
        name: "apply",
        run: apply,
        words: &[],
        rounds: 24_000,
    },
    Target {
        name: "seven_bit",
        run: seven_bit,
        words: seven_bit::WORDS,
        rounds: 150_000,
    },
    Target {
        name: "message",
        run: message,
        words: message::WORDS,
        rounds: 30_000,
    },
    Target {
        name: "records",
        run: records,
        words: records::WORDS,
        rounds: 100_000,
    },
];
