//! The keys of all rows: one byte for the table, then the rest of the key.
//!
//! | byte | table            | rest of the key      | row                 | kept until |
//! |------|------------------|----------------------|---------------------|------------|
//! | 01   | clock            |                      | `ClockRow`          | for ever |
//! | 02   | cluster          |                      | `ClusterRow`        | for ever |
//! | 03   | total            |                      | `CountsRow`         | for ever |
//! | 04   | swept            |                      | `SweptRow`          | for ever |
//! | 05   | bounce sender    |                      | `LeaseRow`          | another node takes the lease |
//! | 06   | audit count      |                      | `AuditCountRow`     | for ever |
//! | 07   | sign-in count    |                      | `AuditCountRow`     | for ever |
//! | 08   | fates            |                      | `FateCounts`        | for ever |
//! | 09   | finished total   |                      | `FinishedCountsRow` | the last finished message goes |
//! | 0a   | finished swept   |                      | `FinishedSweptRow`  | for ever |
//! | 0b   | notice count     |                      | `NoticeCountRow`    | for ever |
//! | 0c   | last erasure     |                      | `LogPointRow`       | for ever |
//! | 0d   | brand            |                      | `Brand`             | SetBrand |
//! | 0e   | logo             |                      | the file            | SetBrand |
//! | 0f   | restored         |                      | `RestoredRow`       | EndRecovery; in a rehearsal for ever |
//! | 10   | members          | node                 | `Member`            | RemoveMember |
//! | 11   | removed          | node                 | `RemovedRow`        | for ever: ids are never reused |
//! | 12   | tokens           | token id             | `TokenRow`          | Redeem, or Sweep once expired |
//! | 13   | former names     | `smtp.name`          | none                | for ever: zones may have it for years |
//! | 20   | domains          | domain 00            | `DomainRow`         | RemoveDomain |
//! | 21   | counts           | domain 00            | `CountsRow`         | the domain's last message goes |
//! | 22   | leases           | domain 00            | `LeaseRow`          | release, removal of domain or member, or Sweep once the domain is gone |
//! | 23   | policies         | domain 00            | `PolicyRow`         | RemoveDomain |
//! | 24   | health           | domain 00            | `HealthRow`         | RemoveDomain; without a record, the last message goes |
//! | 5f   | rounds           | domain 00            | `RoundsRow`         | as health; also a change of the server |
//! | 25   | listed           | domain 00 last name  | `RecipientRow`      | its names are removed, or RemoveDomain |
//! | 2c   | listed count     | domain 00            | `RecipientsRow`     | the list goes |
//! | 2e   | lost names       | domain 00 last name  | `RecipientRow`      | they are listed again, ConfirmRecipients, or RemoveDomain |
//! |      |                  | domain 00            | `LostRow`           | no name is lost any more |
//! | 2d   | staged           | import id, piece     | `StagedRow`         | ImportRecipients, MergeDomain of two lists, or Sweep once the id is stale |
//! |      |                  | import id            | none                | Sweep, once the id is stale |
//! | 26   | verify cache     | domain 00 name       | `CachedAnswerRow`   | ForgetAnswers, Sweep once out of date, or RemoveDomain |
//! |      |                  | domain 00            | `VerifyCacheRow`    | RemoveDomain |
//! |      |                  |                      | `SweptRow`          | for ever |
//! | 27   | reach            | domain 00            | `ReachRow`          | removal or change of the primary |
//! | 28   | plans            | name                 | `PlanRow`           | a bill of the last 24 months needs it |
//! | 29   | usage            | month domain 00      | `UsageRow`          | Sweep, after 24 months |
//! | 29   | usage since      |                      | `UsageSinceRow`     | for ever |
//! | 2a   | pickup ACLs      | domain 00            | `PickupAclRow`      | RemoveDomain |
//! | 2b   | routes           | domain 00            | `RouteRow`          | RemoveDomain |
//! | 90   | sender list      | owner 00 sender      | `SenderEntryRow`    | UnlistSenders, Sweep once expired, or RemoveDomain |
//! |      |                  | owner 00             | `SenderScopeRow`    | the owner's last entry goes |
//! |      |                  |                      | `SweptRow`          | the end of a round |
//! | 30   | messages         | message id           | `MessageRow`        | nothing refers to it any more |
//! | 31   | queued           | domain 00 seq        | `QueueRow`          | its last recipient there is settled |
//! | 32   | refused          | domain 00 seq        | `QueueRow`          | it is tried again, bounced or discarded |
//! | 33   | tombstones       | message id           | `TombstoneRow`      | Sweep, once an Accept would be stale |
//! | 34   | pending DSNs     | message id, kind     | `PendingDsnRow`     | Report: its notification is written |
//! | 35   | queued DSNs      | seq                  | `ReportRow`         | the notification is delivered or dropped |
//! | 6b   | bounce answers   |                      | `BounceAnswersRow`  | Sweep, five days after the last one |
//! | 36   | audit            | seq                  | `AuditRow`          | enough newer ones exist |
//! | 38   | audited sign-ins | seq                  | `AuditRow`          | enough newer ones exist |
//! | 91   | audited actions  | seq                  | `AuditRow`          | enough newer ones exist |
//! | 92   | action count     |                      | `AuditCountRow`     | for ever |
//! | 93   | audited exports  | seq                  | `AuditRow`          | enough newer ones exist |
//! | 94   | export count     |                      | `AuditCountRow`     | for ever |
//! | 39   | audit of         | table account 00 seq | `AuditOfRow`        | its row in that table goes |
//! | 37   | on hold          | domain 00 seq        | `QueueRow`          | it is released, deleted or ended |
//! | 3d   | deleted          | domain 00 seq        | `QueueRow`          | it is undeleted or ended |
//! | 3a   | finished         | domain 00 seq        | `FinishedRow`       | Sweep, once its time is over; redelivery; RemoveDomain |
//! | 3b   | finished by time | rank time seq domain 00 | none             | its row changes |
//! | 3c   | finished counts  | domain 00            | `FinishedCountsRow` | the domain's last finished message goes |
//! | 3e   | finished of      | message id           | `FinishedOfRow`     | the message's last finished row goes |
//! | 3f   | damaged          | message id           | `DamagedRow`        | MarkRepaired, or its last recipient ends |
//! | 45   | notified         | hour address         | `NotifiedRow`       | Sweep, after the hour |
//! | 46   | zones            | domain 00            | `ZoneRow`           | RemoveDomain |
//! | 47   | outages          | domain 00            | `OutagesRow`        | RemoveDomain |
//! | 85   | outage curves    | domain 00 seq        | `OutageCurveRow`    | its outage leaves the list, or RemoveDomain |
//! | 84   | outage mails     | domain 00            | `OutageMailsRow`    | RemoveDomain |
//! | 48   | announced        | domain 00            | `AnnouncedRow`      | RemoveDomain |
//! | 49   | targets          | owner 00             | `TargetsRow`        | RemoveDomain |
//! | 4a   | queued notices   | owner 00 target number | `NoticeRow`       | it is delivered or dropped, or its target goes |
//! | 4b   | sent notices     | owner 00             | `SentNoticesRow`    | RemoveDomain |
//! | 4c   | orders           | domain 00            | `OrderRow`          | ProveOrder, or RemoveDomain |
//! | 4d   | sources          | domain 00            | `SourceRow`         | SetSource, or RemoveDomain |
//! | 4e   | former owners    | domain 00            | `FormerOwnerRow`    | the name gets a record again |
//! | 78   | inboxes          | domain 00 name       | `InboxRow`          | it has nothing (`customers/inbox/rows.rs`), or RemoveDomain |
//! | 80   | people           | domain 00            | `PeopleRow`         | RemoveDomain |
//! | 81   | staged people    | domain 00 name       | `PersonEntry`       | SettlePeople or Sweep, once its upload is over; RemoveDomain |
//! | 82   | unsettled people | domain 00            | none                | the last step of SettlePeople or Sweep; RemoveDomain |
//! | 83   | link mails       | message id           | `LinkMailRow`       | the mail ends, or its inbox gets another link or goes |
//! | 7a   | marks            | domain 00 name       | `MarksRow`          | its inbox goes |
//! | 86   | issuers          | domain 00            | `IssuersRow`        | RemoveIssuer, its account may no longer read, or RemoveDomain |
//! | 87   | linked accounts  | issuer subject       | `LinkedAccountRow`  | the link leaves its account |
//! | 88   | bound people     | domain 00 issuer subject name | none       | the binding leaves its inbox |
//! | 89   | former mailboxes | domain 00 former, space, name | none       | no key of the inbox was made for that mailbox; RemoveDomain |
//! | 8c   | sent mail        | seq                  | `SentMailRow`       | Sweep after 10 days, a full list, or an erasure |
//! | 8d   | sent lists       | domain 00 seq        | none; `SentListRow` without seq | as sent mail |
//! | 8e   | leavers          | domain 00 name       | `LeaverRow`         | Sweep, when the domain has no mail of that time |
//! | 8f   | leavers swept    |                      | `SweptRow`          | the end of a round |
//! | 7b   | waiting outside  | domain 00 seq domain 00 | none             | the message leaves the second, external domain; RemoveDomain |
//! | 7c   | cancelled        | domain 00            | none                | the domain is resumed or removed |
//! | 7e   | retired          | domain 00            | `RetiredRow`        | its finished mail goes, or the name gets a record again |
//! | 7f   | set aside        | domain 00 key        | the row of that key | the domain is no longer retired |
//! | 79   | allowances       | domain 00            | `AllowanceRow`      | RemoveDomain |
//! | 7d   | mailed           | domain 00 day digest | `MailedRow`         | the domain mails on a later day, or RemoveDomain |
//! | 40   | accounts         | name                 | `AccountRow`        | it is removed |
//! | 41   | token ids        | token id             | `TokenOfRow`        | it, or its account, is removed |
//! | 43   | sent             | account              | `SentRow`           | it is removed |
//! |      |                  | domain 00            | `SentRow`           | RemoveDomain |
//! | 44   | fingerprints     | two bytes of one    | `FingerprintRow`    | newer messages take its place   |
//! | 42   | receive sessions | domain 00            | `ReceiveSessionRow` | EndReceiveSession, RemoveDomain, or another session |
//! | 5d   | subdomain counts | domain 00            | `CountsRow`         | its hosts have no mail any more |
//! | 60   | drills           | drill id             | `DrillRow`          | enough newer ones exist |
//! | 61   | schedules        | name                 | `DrillSchedule`     | it is removed |
//! | 62   | readiness        |                      | `ReadinessRow`      | a restore |
//! | 63   | alarms           |                      | `AlarmsRow`         | a restore |
//! | 64   | shared settings  |                      | `SharedSettingsRow` | for ever |
//! | 65   | skipped domains  |                      | `SkippedDomainsRow` | for ever |
//! | 66   | feeds            | server               | `FeedRow`           | for ever |
//! | 67   | fed lists        | domain 00            | `FedListRow`        | ForgetFedList, or RemoveDomain |
//! | 68   | rewriting        |                      | `RewritingRow`      | no row has an older shape |
//! | 70   | erasing          | domain 00            | `ErasingRow`        | the last ContinueErasure |
//! | 71   | erased           | domain 00            | `ErasedRow`         | for ever: a node that was away needs the name |
//! | 72   | wiped            | node                 | `LogPointRow`       | RemoveMember |
//! | 73   | signing keys     | domain 00            | `SigningRow`        | RemoveDomain |
//! | 74   | waiting keys     | domain 00            | `WaitingKeyRow`     | UseSigningKey, StopSigning, or RemoveDomain |
//! | 75   | server changes   | domain 00            | `ServerChangeRow`   | it takes effect or is cancelled, or RemoveDomain |
//! | 76   | colleagues       | domain 00            | `ColleaguesRow`     | RemoveDomain |
//! | 56   | rotation         |                      | `RotationRow`       | RetireAuthority |
//! | 57   | trusting         | node                 | `TrustRow`          | RetireAuthority, or RemoveMember |
//! | 58   | grants           | name                 | `GrantRow`          | Revoke |
//! | 5e   | operator tokens  | name                 | `OperatorToken`     | RemoveOperatorToken |
//! | 59   | acme             |                      | `AcmeRow`           | it is stopped |
//! | 5a   | acme answers     | token                | `AcmeAnswerRow`     | the order has ended, or is tried again |
//! | 5b   | acme issued      |                      | `AcmeIssuedRow`     | it is stopped |
//! | 50   | level            |                      | `LevelRow`          | for ever |
//! | 51   | drained          | node                 | `DrainedRow`        | SetDrained, or RemoveMember |
//!
//! Numbers are big-endian, so that rows sort by them. A domain ends with a zero byte, which no domain contains. So
//! `example.org` is never a prefix of `example.org.uk`, and the rows of one domain are one range, in the order of
//! acceptance. Message ids begin with their time, so the oldest tombstones come first. The owner of a target is a
//! domain, or empty for the operator. That of an entry of the sender list is a domain, or empty for all domains.
//!
//! The table bytes are part of the stored format. None may ever get another meaning.

mod keys;
mod parse;

pub(crate) use keys::*;
pub(crate) use parse::*;

pub(crate) const CLOCK: &[u8] = &[0x01];
pub(crate) const CLUSTER: &[u8] = &[0x02];
pub(crate) const TOTAL: &[u8] = &[0x03];
pub(crate) const SWEPT: &[u8] = &[0x04];
pub(crate) const BOUNCE_SENDER: &[u8] = &[0x05];
pub(crate) const AUDIT_COUNT: &[u8] = &[0x06];
pub(crate) const SIGN_IN_COUNT: &[u8] = &[0x07];
pub(crate) const FATES: &[u8] = &[0x08];
pub(crate) const FINISHED_TOTAL: &[u8] = &[0x09];
pub(crate) const FINISHED_SWEPT: &[u8] = &[0x0a];
pub(crate) const NOTICE_COUNT: &[u8] = &[0x0b];
pub(crate) const LAST_ERASURE: &[u8] = &[0x0c];
pub(crate) const BRAND: &[u8] = &[0x0d];
pub(crate) const LOGO: &[u8] = &[0x0e];
pub(crate) const RESTORED: &[u8] = &[0x0f];
pub(crate) const MEMBERS: &[u8] = &[0x10];
pub(crate) const REMOVED: &[u8] = &[0x11];
pub(crate) const TOKENS: &[u8] = &[0x12];
pub(crate) const FORMER_NAMES: &[u8] = &[0x13];
pub(crate) const DOMAINS: &[u8] = &[0x20];
pub(crate) const COUNTS: &[u8] = &[0x21];
pub(crate) const LEASES: &[u8] = &[0x22];
const POLICIES: &[u8] = &[0x23];
pub(crate) const HEALTH: &[u8] = &[0x24];
pub(crate) const ROUNDS: &[u8] = &[0x5f];
pub(crate) const LISTED: &[u8] = &[0x25];
pub(crate) const VERIFY_CACHE: &[u8] = &[0x26];
pub(crate) const REACH: &[u8] = &[0x27];
pub(crate) const PLANS: &[u8] = &[0x28];
/// The row with exactly this key has the beginning of the usage count.
pub(crate) const USAGE: &[u8] = &[0x29];
const PICKUP_ACL: &[u8] = &[0x2a];
const ROUTES: &[u8] = &[0x2b];
const LISTED_COUNTS: &[u8] = &[0x2c];
pub(crate) const STAGED: &[u8] = &[0x2d];
pub(crate) const LOST: &[u8] = &[0x2e];
pub(crate) const MESSAGES: &[u8] = &[0x30];
pub(crate) const QUEUED: &[u8] = &[0x31];
pub(crate) const REFUSED: &[u8] = &[0x32];
pub(crate) const TOMBSTONES: &[u8] = &[0x33];
pub(crate) const PENDING_DSNS: &[u8] = &[0x34];
pub(crate) const REPORTS: &[u8] = &[0x35];
pub(crate) const AUDIT: &[u8] = &[0x36];
pub(crate) const ON_HOLD: &[u8] = &[0x37];
pub(crate) const SIGN_INS: &[u8] = &[0x38];
const AUDIT_OF: &[u8] = &[0x39];
pub(crate) const FINISHED: &[u8] = &[0x3a];
const FINISHED_BY_TIME: &[u8] = &[0x3b];
pub(crate) const FINISHED_COUNTS: &[u8] = &[0x3c];
pub(crate) const DELETED: &[u8] = &[0x3d];
const FINISHED_OF: &[u8] = &[0x3e];
pub(crate) const DAMAGED: &[u8] = &[0x3f];
pub(crate) const ACCOUNTS: &[u8] = &[0x40];
const TOKEN_IDS: &[u8] = &[0x41];
pub(crate) const RECEIVE_SESSIONS: &[u8] = &[0x42];
const SENT: &[u8] = &[0x43];
pub(crate) const FINGERPRINTS: &[u8] = &[0x44];
pub(crate) const NOTIFIED: &[u8] = &[0x45];
pub(crate) const ZONES: &[u8] = &[0x46];
pub(crate) const OUTAGES: &[u8] = &[0x47];
pub(crate) const OUTAGE_MAILS: &[u8] = &[0x84];
pub(crate) const OUTAGE_CURVES: &[u8] = &[0x85];
const ANNOUNCED: &[u8] = &[0x48];
const TARGETS: &[u8] = &[0x49];
pub(crate) const NOTICES: &[u8] = &[0x4a];
const SENT_NOTICES: &[u8] = &[0x4b];
pub(crate) const ORDERS: &[u8] = &[0x4c];
pub(crate) const SOURCES: &[u8] = &[0x4d];
const FORMER_OWNERS: &[u8] = &[0x4e];
const INBOXES: &[u8] = &[0x78];
pub(crate) const ALLOWANCES: &[u8] = &[0x79];
pub(crate) const PEOPLE: &[u8] = &[0x80];
const STAGED_PEOPLE: &[u8] = &[0x81];
pub(crate) const UNSETTLED_PEOPLE: &[u8] = &[0x82];
const LINK_MAILS: &[u8] = &[0x83];
pub(crate) const ISSUERS: &[u8] = &[0x86];
const LINKED_ACCOUNTS: &[u8] = &[0x87];
pub(crate) const BOUND_PEOPLE: &[u8] = &[0x88];
pub(crate) const FORMER_MAILBOXES: &[u8] = &[0x89];
pub(crate) const LEAVERS: &[u8] = &[0x8e];
pub(crate) const LEAVERS_SWEPT: &[u8] = &[0x8f];
const MARKS: &[u8] = &[0x7a];
pub(crate) const SENT_MAIL: &[u8] = &[0x8c];
pub(crate) const SENT_LISTS: &[u8] = &[0x8d];
pub(crate) const WAITING_OUTSIDE: &[u8] = &[0x7b];
pub(crate) const CANCELLED: &[u8] = &[0x7c];
pub(crate) const MAILED: &[u8] = &[0x7d];
pub(crate) const RETIRED: &[u8] = &[0x7e];
pub(crate) const SET_ASIDE: &[u8] = &[0x7f];
pub(crate) const SUBDOMAIN_COUNTS: &[u8] = &[0x5d];
pub(crate) const OPERATOR_TOKENS: &[u8] = &[0x5e];
pub(crate) const DRILLS: &[u8] = &[0x60];
pub(crate) const SCHEDULES: &[u8] = &[0x61];
pub(crate) const BOUNCE_ANSWERS: &[u8] = &[0x6b];
pub(crate) const READINESS: &[u8] = &[0x62];
pub(crate) const ALARMS: &[u8] = &[0x63];
pub(crate) const SHARED_SETTINGS: &[u8] = &[0x64];
pub(crate) const SKIPPED_DOMAINS: &[u8] = &[0x65];
pub(crate) const FEEDS: &[u8] = &[0x66];
const FED_LISTS: &[u8] = &[0x67];
pub(crate) const ERASING: &[u8] = &[0x70];
pub(crate) const ERASED: &[u8] = &[0x71];
pub(crate) const WIPED: &[u8] = &[0x72];
const SIGNING_KEYS: &[u8] = &[0x73];
pub(crate) const WAITING_KEYS: &[u8] = &[0x74];
const SERVER_CHANGES: &[u8] = &[0x75];
const COLLEAGUES: &[u8] = &[0x76];
pub(crate) const ROTATION: &[u8] = &[0x56];
pub(crate) const TRUSTING: &[u8] = &[0x57];
pub(crate) const GRANTS: &[u8] = &[0x58];
pub(crate) const ACME: &[u8] = &[0x59];
pub(crate) const ACME_ANSWERS: &[u8] = &[0x5a];
pub(crate) const ACME_ISSUED: &[u8] = &[0x5b];
pub(crate) const LEVEL: &[u8] = &[0x50];
pub(crate) const REWRITING: &[u8] = &[0x68];
pub(crate) const DRAINED: &[u8] = &[0x51];
pub(crate) const SENDER_LIST: &[u8] = &[0x90];
pub(crate) const MAIL_ACTIONS: &[u8] = &[0x91];
pub(crate) const MAIL_ACTION_COUNT: &[u8] = &[0x92];
pub(crate) const EXPORTS: &[u8] = &[0x93];
pub(crate) const EXPORT_COUNT: &[u8] = &[0x94];

/// The tables with the entries of the audit.
pub(crate) const AUDIT_PARTS: [&[u8]; 4] = [AUDIT, SIGN_INS, MAIL_ACTIONS, EXPORTS];

/// The tables with a domain's settings, and with what is known about its primary. The number of listed names is
/// counted again after a merge.
pub(crate) const SETTINGS: &[&[u8]] = &[
    INBOXES,
    PEOPLE,
    STAGED_PEOPLE,
    UNSETTLED_PEOPLE,
    MARKS,
    BOUND_PEOPLE,
    FORMER_MAILBOXES,
    LEAVERS,
    DOMAINS,
    POLICIES,
    ROUTES,
    PICKUP_ACL,
    SENDER_LIST,
    HEALTH,
    ROUNDS,
    REACH,
    LISTED,
    LISTED_COUNTS,
    LOST,
    VERIFY_CACHE,
    ZONES,
    OUTAGES,
    OUTAGE_CURVES,
    OUTAGE_MAILS,
    ANNOUNCED,
    TARGETS,
    NOTICES,
    SENT_NOTICES,
    SOURCES,
    SIGNING_KEYS,
    WAITING_KEYS,
    SERVER_CHANGES,
    COLLEAGUES,
];

/// Those of [`SETTINGS`] that a retired domain does not get back: they are soon out of date, or need rows that are
/// gone.
pub(crate) const NOT_REVIVED: &[&[u8]] =
    &[REACH, VERIFY_CACHE, NOTICES, SERVER_CHANGES, COLLEAGUES];

/// The tables with the open recipients of a domain.
pub(crate) const QUEUES: [&[u8]; 4] = [QUEUED, REFUSED, ON_HOLD, DELETED];

/// The prefixes of the notices to the operator's targets.
pub(crate) const OPERATORS_NOTICES: [u8; 2] = [NOTICES[0], DOMAIN_END];
pub(crate) const OPERATORS_SENT_NOTICES: [u8; 2] = [SENT_NOTICES[0], DOMAIN_END];

/// The end of a domain's name in a key.
const DOMAIN_END: u8 = 0;

/// The end of an account's name in a key. No name contains it.
const NAME_END: u8 = 0;

/// The kinds of notification, at the end of a key.
const FAILED: u8 = 1;
const DELAYED: u8 = 2;
const RELAYED: u8 = 3;
