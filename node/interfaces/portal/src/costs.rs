//! The costs that the routes of portal and API declare. `web/cost.rs` says what the fields mean.

use std::time::Duration;

use holdfast_recipient_files::FILE_OCTETS_MAX;

use crate::web::cost::{Cost, FieldSizes, Input, Payer, Rate, Remedies, Size};

/// Far more than people need. Programs poll.
const VIEWS: Rate = Rate {
    name: "views",
    person: 6_000,
    customer: 30_000,
};

/// Each is an entry in the log and in the audit. A program that copies lists needs more than a person.
const CHANGES: Rate = Rate {
    name: "changes",
    person: 60,
    customer: 300,
};

/// The time for the request of a known client. It is enough for the longest list over a slow line.
const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// A page about one thing.
pub(crate) const PAGE: Cost = Cost {
    payer: Payer::Account,
    rate: VIEWS,
    remedies: Remedies::None,
    input: Input::None,
    memory: 1 << 20,
    answer: 4 << 20,
};

/// A page that reads all of something, or searches it.
pub(crate) const LIST: Cost = Cost {
    memory: 8 << 20,
    answer: 32 << 20,
    ..PAGE
};

/// Each makes all nodes read their history.
pub(crate) const HISTORY: Cost = Cost {
    rate: Rate {
        name: "histories",
        person: 10,
        customer: 10,
    },
    ..LIST
};

/// A message or a part of it. Each is an entry in the history.
pub(crate) const READING: Cost = Cost {
    rate: Rate {
        name: "readings",
        person: 600,
        customer: 6_000,
    },
    answer: 80 << 20,
    ..PAGE
};

/// The largest one is a page of mail with all its rows ticked.
pub(crate) const FORM: Cost = Cost {
    rate: CHANGES,
    input: Input::Form(
        Size {
            octets: 1 << 20,
            time: BODY_TIME_MAX,
            copies: 3,
            too_large: "",
        },
        FieldSizes {
            each: 16 << 10,
            except: &[],
        },
    ),
    answer: LIST.answer,
    ..PAGE
};

/// A form that only takes rights away.
pub(crate) const REMEDY: Cost = Cost {
    remedies: Remedies::All,
    ..FORM
};

/// A page that reads all inboxes of a domain.
pub(crate) const INBOXES: Cost = Cost {
    memory: 32 << 20,
    ..LIST
};

/// Rows of a table for 10,000 people fit.
pub(crate) const INBOXES_FORM: Cost = Cost {
    input: Input::Form(
        Size {
            octets: 4 << 20,
            time: BODY_TIME_MAX,
            copies: 3,
            too_large: "",
        },
        FieldSizes {
            each: 1 << 10,
            except: &[("names", 2 << 20), ("aliases", 64 << 10)],
        },
    ),
    memory: INBOXES.memory,
    ..FORM
};

pub(crate) const PEOPLE_FORM: Cost = Cost {
    input: Input::Form(
        Size {
            octets: FILE_OCTETS_MAX + (6 << 20),
            time: BODY_TIME_MAX,
            copies: 2,
            too_large: "the file is larger than 32 MiB",
        },
        FieldSizes {
            each: 1 << 10,
            except: &[("private", 2 << 20), ("aliases", 4 << 20)],
        },
    ),
    ..INBOXES_FORM
};

/// The longest list of recipients with the longest names fits.
const NAMES_OCTETS_MAX: usize = 8 << 20;

/// The old list, the new one and their difference.
const NAMES_MEMORY: u64 = 40 << 20;

pub(crate) const RECIPIENTS_FORM: Cost = Cost {
    input: Input::Form(
        Size {
            octets: FILE_OCTETS_MAX + (2 << 20),
            time: BODY_TIME_MAX,
            copies: 2,
            too_large: "the file is larger than 32 MiB; save only the column of addresses",
        },
        FieldSizes {
            each: 1 << 10,
            except: &[("add", NAMES_OCTETS_MAX), ("remove", NAMES_OCTETS_MAX)],
        },
    ),
    memory: NAMES_MEMORY,
    ..FORM
};

/// A page or a file for a client that is not signed in. All the people of a company may have one address.
pub(crate) const PUBLIC: Cost = Cost {
    payer: Payer::Anyone,
    rate: Rate {
        name: "public",
        person: 6_000,
        customer: u32::MAX,
    },
    memory: 0,
    answer: 1 << 20,
    ..PAGE
};

/// Each request has its own copy.
pub(crate) const LOGO: Cost = Cost {
    memory: 256 << 10,
    ..PUBLIC
};

/// A name, a password and a code.
pub(crate) const PUBLIC_FORM: Cost = Cost {
    rate: Rate {
        name: "public forms",
        person: 1_200,
        customer: u32::MAX,
    },
    input: Input::Form(
        Size {
            octets: 8 << 10,
            time: Duration::from_secs(15),
            copies: 0,
            too_large: "",
        },
        FieldSizes {
            each: 8 << 10,
            except: &[],
        },
    ),
    ..PUBLIC
};

const JSON: Input = Input::Json(Size {
    octets: 64 << 10,
    time: BODY_TIME_MAX,
    copies: 32,
    too_large: "",
});

pub(crate) const API_READ: Cost = PAGE.by(Payer::Token);
pub(crate) const API_LIST: Cost = LIST.by(Payer::Token);
pub(crate) const API_READING: Cost = READING.by(Payer::Token);
pub(crate) const API_CHANGE: Cost = Cost {
    rate: CHANGES,
    input: JSON,
    ..API_READ
};
pub(crate) const API_REMEDY: Cost = Cost {
    remedies: Remedies::All,
    ..API_CHANGE
};

/// A request that is in no audit, and has a limit of its own for each domain.
pub(crate) const API_PROMPT: Cost = Cost {
    input: JSON,
    ..API_READ
};

pub(crate) const API_RECIPIENTS: Cost = Cost {
    input: Input::Json(Size {
        octets: NAMES_OCTETS_MAX,
        time: BODY_TIME_MAX,
        copies: 3,
        too_large: "",
    }),
    memory: NAMES_MEMORY,
    ..API_CHANGE
};

pub(crate) const PROVIDER_READ: Cost = Cost {
    rate: Rate {
        name: "provider's views",
        person: 60_000,
        customer: u32::MAX,
    },
    memory: 4 << 20,
    ..LIST.by(Payer::Provider)
};

/// That orders 5,000 customers in ten minutes.
pub(crate) const PROVIDER_CHANGE: Cost = Cost {
    rate: Rate {
        name: "provider's changes",
        person: 1_200,
        customer: u32::MAX,
    },
    input: JSON,
    ..PAGE.by(Payer::Provider)
};

pub(crate) const PROVIDER_RECIPIENTS: Cost = Cost {
    input: API_RECIPIENTS.input,
    memory: NAMES_MEMORY,
    ..PROVIDER_CHANGE
};

impl Cost {
    pub(crate) const fn by(self, payer: Payer) -> Self {
        Self { payer, ..self }
    }

    /// The forms whose field `do` is one of these only take rights away.
    pub(crate) const fn with_remedies(self, acts: &'static [&'static str]) -> Self {
        Self {
            remedies: Remedies::Forms(acts),
            ..self
        }
    }
}
