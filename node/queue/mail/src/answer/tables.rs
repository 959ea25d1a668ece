//! The status codes and phrases by which an answer is classified.

use super::Demand::{Connector, HostName, Login, OwnDomain, Reputation, SenderPolicy, Tls};
use super::Subject::{self, Mailbox, MailboxRate, Message, Rate, Recipients, Server, Us};

/// Status codes with one meaning: subject, first detail, last detail, meaning. The first row that fits decides.
/// Details above 7.30 are Microsoft's.
pub(super) const STATUSES: &[(u16, u16, u16, Subject)] = &[
    (1, 7, 9, Message),
    (1, 1, 999, Mailbox),
    (2, 3, 3, Message),
    (2, 121, 122, MailboxRate),
    (2, 2, 999, Mailbox),
    (3, 4, 4, Message),
    (3, 1, 999, Server),
    // Exchange Online answers this for a mailbox that does not exist.
    (4, 1, 1, Mailbox),
    (4, 6, 6, Message),
    (4, 12, 12, Message),
    (4, 14, 14, Message),
    (4, 2, 999, Server),
    (5, 3, 3, Recipients),
    (6, 0, 999, Message),
    (7, 2, 2, Mailbox),
    (7, 8, 8, Us(Login)),
    (7, 10, 11, Us(Tls)),
    (7, 12, 13, Mailbox),
    (7, 14, 14, Us(Login)),
    (7, 20, 22, Message),
    (7, 23, 24, Us(SenderPolicy)),
    (7, 25, 25, Us(HostName)),
    (7, 26, 26, Us(SenderPolicy)),
    (7, 28, 28, Rate),
    (7, 29, 29, Us(SenderPolicy)),
    (7, 50, 51, Us(Connector)),
    (7, 57, 57, Us(Login)),
    (7, 64, 64, Us(Connector)),
    (7, 68, 68, Us(Connector)),
    (7, 124, 136, Mailbox),
    (7, 501, 503, Us(Reputation)),
    (7, 504, 505, Mailbox),
    (7, 506, 506, Us(HostName)),
    (7, 507, 507, Mailbox),
    (7, 508, 508, Rate),
    (7, 509, 509, Us(SenderPolicy)),
    (7, 510, 510, Us(HostName)),
    (7, 511, 511, Us(Reputation)),
    (7, 512, 512, Message),
    (7, 513, 513, Us(Reputation)),
    (7, 515, 515, Us(SenderPolicy)),
    (7, 606, 649, Us(Reputation)),
    (7, 700, 749, Rate),
    (7, 750, 750, Us(Connector)),
];

/// Phrases that decide before the status code. mox answers with the code of an unknown mailbox, for every mailbox of a
/// domain that it does not have yet. OpenSMTPD also uses the same text for both, so only the ledger's probation keeps
/// that mail (`node/queue/ledger/src/mail/probation/mod.rs`).
pub(super) const UNKNOWN_DOMAIN: &[&str] = &[" not accepting email for domain "];

/// Phrases of a server that ties senders to logins. They count only in a session with a login.
pub(super) const SENDER_OF_ANOTHER_LOGIN: &[&str] = &[
    " not owned by ",
    " send as ",
    " sendasdenied ",
    " to send from ",
    " authenticated user ",
    " does not match the login ",
];

/// Phrases of a server that guards its own domain against forgers.
pub(super) const OWN_SENDER: &[&str] = &[
    " sender address ",
    " sender rejected ",
    " sender denied ",
    " sender not ",
    " not logged in ",
    " local sender",
    " own domain",
    " spoof",
    " forged ",
];

/// Phrases of a URI blocklist. Such a listing is about the message, unless the answer also has a phrase of
/// [`LISTED_SENDING_HOST`]: it names the client, or its link is only a help page.
pub(super) const LISTED_CONTENT: &[&str] = &[
    " url ",
    " urls ",
    " uri ",
    " uribl ",
    " surbl ",
    " dbl ",
    " link ",
    " links ",
    " contains ",
];
pub(super) const LISTED_SENDING_HOST: &[&str] = &[
    " ip ",
    " client host ",
    " this url ",
    " this link ",
    " the link ",
    " following ",
];

/// Phrases that decide if the status code does not. A space in a phrase matches any run of characters that are
/// neither letters nor digits. The first row with a phrase of the text decides.
pub(super) const PHRASES: &[(Subject, &[&str])] = &[
    (
        Us(Connector),
        &[
            " tenantinboundattribution ",
            " tenantattribution ",
            " direct send ",
        ],
    ),
    (
        Recipients,
        &[
            " too many recipients ",
            " too many rcpt",
            " one recipient ",
            " multiple regions ",
        ],
    ),
    // Exchange: only known senders may write to this mailbox or group.
    (Mailbox, &[" resolver rst "]),
    // This row comes before the rate limits, so that greylisting does not count as one.
    (Message, &[" greylist", " graylist", " null mx "]),
    (
        Rate,
        &[
            " at a rate ",
            " rate limit",
            " ratelimit",
            " too many messages ",
            " too many connections ",
            " too many concurrent ",
            " too much mail from ",
            " too quickly ",
            " too fast ",
            " throttl",
            " permitted limits ",
            " message rate ",
            " sending rate ",
            " unusual rate ",
            " hourly limit ",
            " frequency limited ",
        ],
    ),
    (
        Us(Tls),
        &[
            " starttls ",
            " encryption required ",
            " tls required ",
            " requires tls ",
            " requires encryption ",
            " tls is required ",
        ],
    ),
    (
        Us(SenderPolicy),
        &[
            " spf ",
            " openspf ",
            " dmarc ",
            " sender policy framework ",
            " anti spoofing ",
            " sender is unauthenticated ",
            " unauthenticated email ",
            " sender id ",
            " senderid ",
            " pra ",
            " authentication check",
            " authentication information ",
            " sender authentication ",
        ],
    ),
    (
        Us(OwnDomain),
        &[
            " relay access denied ",
            " relaying denied ",
            " relay denied ",
            " relay not permitted ",
            " relaying not ",
            " relay not allowed ",
            " no relaying ",
            " not configured to relay ",
            " relay rejected ",
            " relaying to ",
            " unable to relay ",
            " not permitted to relay ",
            " relaying prohibited ",
            " do not relay ",
            " rcpthosts ",
            " cannot deliver mail for ",
            " no such domain at this location ",
        ],
    ),
    (
        Us(Login),
        &[
            " authentication required ",
            " authentication is required ",
            " not authenticated ",
            " must authenticate ",
        ],
    ),
    (
        Us(HostName),
        &[
            " find your hostname ",
            " find your reverse hostname ",
            " reverse dns ",
            " reverse hostname ",
            " rdns ",
            " name lookup failed ",
            " ptr ",
            " helo command ",
            " ehlo command ",
            " helo name ",
            " bad helo ",
            " invalid helo ",
        ],
    ),
    // This row comes before the blocklists, because they also list the domains of senders.
    (
        Message,
        &[
            " sender address ",
            " mailfrom domain ",
            " reputation of the sending domain ",
        ],
    ),
    (
        Us(Reputation),
        &[
            " blocklist",
            " blacklist",
            " block list",
            " black list",
            " rbl ",
            " dnsbl ",
            " blocked using ",
            " spamhaus ",
            " spamcop ",
            " barracudacentral ",
            " client host ",
            " banned sending ip ",
            " reputation ",
            " your ip ",
            " sending ip",
            " invalid ip ",
            " client ip ",
            " messages from ",
            " open relay ",
            " the ip you re using ",
            " ipcheck ",
            " host network ",
            " not allowed to connect ",
            " your access to ",
        ],
    ),
    (
        Mailbox,
        &[
            " user unknown ",
            " unknown user ",
            " no such ",
            " unknown recipient ",
            " recipient unknown ",
            " does not exist ",
            " mailbox ",
            " recipient address rejected ",
            " recipient rejected ",
            " invalid recipient ",
            " over quota ",
            " quota exceeded ",
            " account ",
        ],
    ),
    (
        Server,
        &[
            " insufficient system storage ",
            " system storage ",
            " disk full ",
            " local error ",
        ],
    ),
    (
        Message,
        &[
            " spam ",
            " virus",
            " malware",
            " content ",
            " attachment",
            " too large ",
            " too big ",
            " too many hops ",
            " sender ",
        ],
    ),
];

/// Phrases of a refusal as spam or malware.
pub(super) const SPAM: &[&str] = &[
    " spam",
    " antispam ",
    " rspamd ",
    " unsolicited ",
    " junk ",
    " ube ",
    " uce ",
    " gtube ",
    " phishing ",
    " virus",
    " malware",
    " infected ",
    " content filter",
    " content restrictions ",
    " likely suspicious ",
    " blocked using ",
    " blocklisted ",
    " blacklisted ",
];

/// This table and the next have refusals that a sender can do something about, also if a spam filter gives the answer.
pub(super) const NO_MAILBOX: &[&str] = &[
    " user unknown ",
    " unknown user ",
    " no such ",
    " unknown recipient ",
    " recipient unknown ",
    " invalid recipient ",
    " does not exist ",
];

pub(super) const SIZE_OR_QUOTA: &[&str] = &[
    " quota ",
    " mailbox full ",
    " mailbox is full ",
    " too large ",
    " too big ",
    " size ",
];
