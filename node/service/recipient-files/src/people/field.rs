//! What a column or an attribute says about a person.

use serde::{Deserialize, Serialize};

use super::expiry::ExpiryFormat;
use crate::columns::{has_part, is_among, word};

/// The flag ACCOUNTDISABLE in Active Directory's `userAccountControl`.
const ACCOUNT_DISABLED: u32 = 2;

/// The `pwdAccountLockedTime` of an administrator's lock. Other times come from wrong passwords.
const LOCKED_PERMANENTLY: &str = "000001010000z";

/// Values, as letters and digits in lower case. Spreadsheets translate "true" and "false".
const YES: &str =
    "true yes y x 1 on active enabled allowed wahr ja aktiv vrai oui verdadero vero waar";
const NO: &str = "false no n 0 off falsch nein faux non falso onwaar";
const INACTIVE: &str =
    "suspended disabled inactive archived blocked locked closed deleted deactivated deprovisioned
                        terminated expired left former noaccess deaktiviert inaktiv gesperrt false";

/// Titles, in the same form.
const MEMBERS: &str = "member members uniquemember memberuid memberemail memberemailaddress mitglieder rfc822mailmember
                       mgrprfc822mailmember";
const ALIASES: &str = "addresses emailaddresses proxyaddresses mailalternateaddress mailalternativeaddress maillocaladdress
                       mailacceptinggeneralid mailequivalentaddress shadowaddress";
const ENABLED: &str =
    "enabled isenabled accountenabled active isactive accountactive signinallowed aktiv aktiviert";
const DISABLED: &str =
    "disabled isdisabled accountdisabled logindisabled suspended archived blocked blockcredential
                        signinblocked blocksignin nsaccountlock inactive deaktiviert gesperrt";
const IDS: &str = "id objectid objectguid guid externaldirectoryobjectid entryuuid nsuniqueid ipauniqueid zimbraid";
const STATUS: &str =
    "status statusreadonly accountstatus userstatus signinstatus zimbraaccountstatus";

/// Substrings of titles.
const NOT_OWN: &str =
    "manager supervisor owner managedby assistant forward phone password type role";
const PRIVATE: &str = "privat personal home recovery alternate alternativeemail othermail otheremail secondary secondemail";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Field {
    /// The entry's own address.
    Mailbox(Rank),
    Aliases,
    Private,
    /// A mailbox and a private address, in any order.
    Untitled,
    Members,
    /// The DN or uid by which other entries refer to this one.
    Key,
    /// What the directory knows the entry by. It outlasts a rename, and is never given to another entry.
    Id,
    /// The keys or addresses of the groups that the entry belongs to.
    Groups,
    /// The kind of the entry. It shows a group that has no members.
    Class,
    DisplayName,
    /// A whole name, or a surname if a given name stands beside it.
    Name,
    GivenName,
    Surname,
    State(State),
}

/// If an entry has several addresses, the earliest variant is its mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Rank {
    Group,
    Primary,
    Mail,
    /// Another title with "mail" in it.
    Vague,
    Login,
}

/// The ways in which directories mark a disabled account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Enabled,
    Disabled,
    Status,
    AccountControl,
    LockedTime,
    /// The account counts as disabled from a time on.
    Expires(ExpiryFormat),
}

impl Field {
    /// `title`: letters and digits in lower case.
    pub(super) fn from_title(title: &str) -> Option<Self> {
        // Google writes `First Name [Required]`.
        let title = title.strip_suffix("required").unwrap_or(title);
        if let Some(format) = ExpiryFormat::from_title(title) {
            return Some(Self::State(State::Expires(format)));
        }
        Some(match title {
            "dn" | "distinguishedname" | "uid" => Self::Key,
            "memberof" | "groups" | "gruppen" => Self::Groups,
            "objectclass" | "recipienttype" | "recipienttypedetails" => Self::Class,
            "displayname" | "fullname" | "anzeigename" => Self::DisplayName,
            "name" | "cn" => Self::Name,
            "givenname" | "firstname" | "vorname" => Self::GivenName,
            "sn" | "surname" | "lastname" | "familyname" | "nachname" => Self::Surname,
            "useraccountcontrol" => Self::State(State::AccountControl),
            "pwdaccountlockedtime" => Self::State(State::LockedTime),
            "zimbraprefpasswordrecoveryaddress" => Self::Private,
            "group" => Self::Mailbox(Rank::Group),
            "mail" | "email" | "emailaddress" | "address" => Self::Mailbox(Rank::Mail),
            "zimbramaildeliveryaddress" => Self::Mailbox(Rank::Primary),
            "userprincipalname" | "upn" | "user" | "username" | "benutzername" | "login"
            | "account" => Self::Mailbox(Rank::Login),
            _ if is_among(title, IDS) => Self::Id,
            _ if is_among(title, ENABLED) => Self::State(State::Enabled),
            _ if is_among(title, DISABLED) => Self::State(State::Disabled),
            _ if is_among(title, STATUS) => Self::State(State::Status),
            _ if has_part(title, NOT_OWN) => return None,
            _ if is_among(title, MEMBERS) => Self::Members,
            _ if is_among(title, ALIASES) || title.contains("alias") => Self::Aliases,
            _ if has_part(title, PRIVATE) => Self::Private,
            _ if has_part(title, "groupemail groupaddress groupprimary") => {
                Self::Mailbox(Rank::Group)
            }
            _ if has_part(title, "primarysmtp primaryemail mailprimary") => {
                Self::Mailbox(Rank::Primary)
            }
            _ if title.contains("mail") => Self::Mailbox(Rank::Vague),
            _ => return None,
        })
    }
}

impl State {
    /// An unknown value disables the account, except in a column "Status", which may also say "part-time".
    pub(super) fn is_disabled(self, value: &str) -> bool {
        let value = word(value);
        match self {
            Self::Enabled => !is_among(&value, YES),
            Self::Disabled => !value.is_empty() && !is_among(&value, NO),
            Self::Status => is_among(&value, INACTIVE),
            Self::AccountControl => match value.parse::<u32>() {
                Ok(flags) => flags & ACCOUNT_DISABLED != 0,
                // Exchange writes the names of the flags.
                Err(_) => value.contains("disable") || !value.contains("normalaccount"),
            },
            Self::LockedTime => value == LOCKED_PERMANENTLY,
            Self::Expires(_) => false,
        }
    }
}
