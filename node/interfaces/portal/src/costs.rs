//! The limits (rate, body size, memory) for each kind of route. `web/cost/` defines and enforces them.

use std::time::Duration;

use holdfast_recipient_files::FILE_BYTES_MAX;

use crate::web::cost::{Cost, FieldSizes, Input, Payer, Rate, Revocations, Size};

/// The rate of read-only requests. It is far more than people need, because programs poll.
const VIEWS: Rate = Rate {
    name: "views",
    person: 6_000,
    customer: 30_000,
};

/// Each change is an entry in the Raft log and in the audit. The rate is enough for a program that synchronises lists.
const CHANGES: Rate = Rate {
    name: "changes",
    person: 60,
    customer: 300,
};

/// How long an authenticated client may take for each piece of a body.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// The usual limits for a body of up to `bytes`.
const fn body(bytes: usize) -> Size {
    Size {
        bytes,
        time: BODY_TIME_MAX,
        copies: 3,
        too_large: "",
    }
}

/// A page that reads a bounded number of rows.
pub(crate) const PAGE: Cost = Cost {
    payer: Payer::Account,
    rate: VIEWS,
    revocations: Revocations::None,
    input: Input::None,
    memory: 1 << 20,
    answer: 4 << 20,
};

/// A page that reads or searches a whole list.
pub(crate) const LIST: Cost = Cost {
    memory: 8 << 20,
    answer: 32 << 20,
    ..PAGE
};

/// The history of who has read what. Each request makes all nodes search their history files.
pub(crate) const HISTORY: Cost = Cost {
    rate: Rate {
        name: "histories",
        person: 30,
        customer: 30,
    },
    ..LIST
};

/// A message or a part of it. Each request adds an entry to the node's history.
pub(crate) const READING: Cost = Cost {
    rate: Rate {
        name: "readings",
        person: 600,
        customer: 6_000,
    },
    answer: 80 << 20,
    ..PAGE
};

/// An ordinary form. The largest is a list of mail with all its rows ticked.
pub(crate) const FORM: Cost = Cost {
    rate: CHANGES,
    input: Input::Form(
        body(1 << 20),
        FieldSizes {
            each: 16 << 10,
            except: &[],
        },
    ),
    answer: LIST.answer,
    ..PAGE
};

/// A form that only takes rights away.
pub(crate) const REVOCATION: Cost = Cost {
    revocations: Revocations::All,
    ..FORM
};

/// A page that reads all inboxes of a domain.
pub(crate) const INBOXES: Cost = Cost {
    memory: 32 << 20,
    ..LIST
};

/// The form that makes links to inboxes. A pasted table of 10,000 people fits.
pub(crate) const INBOXES_FORM: Cost = Cost {
    input: Input::Form(
        body(4 << 20),
        FieldSizes {
            each: 1 << 10,
            except: &[
                ("names", 2 << 20),
                ("aliases", 64 << 10),
                ("groups", 64 << 10),
                ("members", 1 << 20),
            ],
        },
    ),
    memory: INBOXES.memory,
    ..FORM
};

/// The table of people, which reads them in small parts. A request that needs all of them enlarges its reservation.
pub(crate) const PEOPLE_TABLE: Cost = Cost {
    memory: 6 << 20,
    ..INBOXES
};

/// The buttons beside that table.
pub(crate) const LINKS_FORM: Cost = Cost {
    memory: PEOPLE_TABLE.memory,
    ..INBOXES_FORM
};

pub(crate) const PEOPLE_FORM: Cost = Cost {
    input: Input::Form(
        Size {
            bytes: FILE_BYTES_MAX + (6 << 20),
            time: BODY_TIME_MAX,
            copies: 2,
            too_large: "the file is larger than 32 MiB",
        },
        FieldSizes {
            each: 1 << 10,
            except: &[("list", 16 << 20)],
        },
    ),
    ..INBOXES_FORM
};

/// The longest list of recipients with the longest names fits.
const NAMES_BYTES_MAX: usize = 8 << 20;

/// Memory for the old list of recipients, the new list and their difference.
const NAMES_MEMORY: u64 = 40 << 20;

pub(crate) const RECIPIENTS_FORM: Cost = Cost {
    input: Input::Form(
        Size {
            bytes: FILE_BYTES_MAX + (2 << 20),
            time: BODY_TIME_MAX,
            copies: 2,
            too_large: "the file is larger than 32 MiB; save only the column of addresses",
        },
        FieldSizes {
            each: 1 << 10,
            except: &[("add", NAMES_BYTES_MAX), ("remove", NAMES_BYTES_MAX)],
        },
    ),
    memory: NAMES_MEMORY,
    ..FORM
};

/// A page or file for a client that is not signed in. The rate is high, since a whole company may share one IP address.
pub(crate) const PUBLIC: Cost = Cost {
    payer: Payer::Anyone,
    rate: Rate::per_person("public", 30_000),
    memory: 0,
    answer: 1 << 20,
    ..PAGE
};

/// Each request reads its own copy of the logo.
pub(crate) const LOGO: Cost = Cost {
    memory: 256 << 10,
    ..PUBLIC
};

/// A sign-in form, or another one of that size. An office of 400 sends 800 to ask for links and open them.
pub(crate) const PUBLIC_FORM: Cost = Cost {
    rate: Rate::per_person("public forms", 8_000),
    input: Input::Form(
        Size {
            bytes: 8 << 10,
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

/// The way to an issuer, and the way back. It reserves no memory, because a slow issuer would keep that from all other
/// anonymous clients. The relying party bounds the requests to each issuer.
pub(crate) const SINGLE_SIGN_ON: Cost = Cost {
    rate: Rate::per_person("single sign-ons", 8_000),
    ..PUBLIC
};

const JSON: Input = Input::Json(Size {
    copies: 32,
    ..body(64 << 10)
});

pub(crate) const API_READ: Cost = PAGE.by(Payer::Token);
pub(crate) const API_LIST: Cost = LIST.by(Payer::Token);
pub(crate) const API_READING: Cost = READING.by(Payer::Token);
pub(crate) const API_CHANGE: Cost = Cost {
    rate: CHANGES,
    input: JSON,
    ..API_READ
};
pub(crate) const API_REVOCATION: Cost = Cost {
    revocations: Revocations::All,
    ..API_CHANGE
};

/// A POST that only triggers work. It is not audited, and its handler has a rate limit for each domain.
pub(crate) const API_TRIGGER: Cost = Cost {
    input: JSON,
    ..API_READ
};

pub(crate) const API_RECIPIENTS: Cost = Cost {
    input: Input::Json(body(NAMES_BYTES_MAX)),
    memory: NAMES_MEMORY,
    ..API_CHANGE
};

pub(crate) const PROVIDER_READ: Cost = Cost {
    rate: Rate::per_person("provider's views", 60_000),
    memory: 4 << 20,
    ..LIST.by(Payer::Provider)
};

/// The rate lets a billing system order 5,000 customers in ten minutes.
pub(crate) const PROVIDER_CHANGE: Cost = Cost {
    rate: Rate::per_person("provider's changes", 1_200),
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

    /// Declares that a form only takes rights away if its field `do` is one of `verbs`.
    pub(crate) const fn with_revocations(self, verbs: &'static [&'static str]) -> Self {
        Self {
            revocations: Revocations::Forms(verbs),
            ..self
        }
    }
}
