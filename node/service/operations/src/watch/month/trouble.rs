//! What goes wrong at the customer's server, and which alarms that must raise.

use super::Dice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The server returns from its first outage with one mailbox, for more than a day.
    OneMailboxLeft,
    Down,
    /// The server is down, and no real mail comes meanwhile.
    OnlySpamWaits,
    /// The server greets, and defers everything.
    DiskFull,
    /// The server returns without its users, for more than a day.
    LostUsers,
    /// The server returns without one mailbox, for less than a day.
    LostMailbox,
    /// The server returns, and refuses the first node.
    ShutsOutNode,
    /// Without an outage, one mailbox is full for days.
    FullMailbox,
    /// Without an outage, the filter refuses all content.
    BrokenFilter,
    /// Without an outage, all mailboxes but one are gone.
    UsersVanish,
}

/// The steps of five minutes in an hour.
const HOUR: u32 = 12;

impl Trouble {
    /// All that follow [`Self::OneMailboxLeft`].
    pub(super) fn later_ones(is_first_mx: bool) -> Vec<Self> {
        let mut all = vec![
            Self::Down,
            Self::OnlySpamWaits,
            Self::DiskFull,
            Self::LostUsers,
            Self::LostMailbox,
            Self::ShutsOutNode,
            Self::FullMailbox,
        ];
        // A backup MX gets no real mail in these.
        if is_first_mx {
            all.extend([Self::BrokenFilter, Self::UsersVanish]);
        }
        all
    }

    /// For how many steps the server accepts no mail.
    pub(super) fn outage(self, dice: &mut Dice) -> u32 {
        match self {
            Self::FullMailbox | Self::BrokenFilter | Self::UsersVanish => 0,
            _ => 2 * HOUR + dice.below(48) as u32,
        }
    }

    /// For how many steps the server is not well after that.
    pub(super) fn aftermath(self, is_first_mx: bool, dice: &mut Dice) -> u32 {
        match self {
            Self::Down | Self::OnlySpamWaits | Self::DiskFull => 0,
            Self::LostUsers | Self::OneMailboxLeft | Self::BrokenFilter | Self::UsersVanish => {
                HOUR * (30 + dice.below(30) as u32)
            }
            // The first MX gets real mail for a lost mailbox all day, and rightly bounces it.
            Self::LostMailbox if is_first_mx => 0,
            Self::LostMailbox | Self::ShutsOutNode => HOUR * (2 + dice.below(21) as u32),
            // Real mail is delivered shortly before it expires, and spam expires.
            Self::FullMailbox if is_first_mx => HOUR * 110,
            Self::FullMailbox => HOUR * 130,
        }
    }

    pub(super) fn refuses_real_mail(self) -> bool {
        matches!(
            self,
            Self::LostUsers | Self::OneMailboxLeft | Self::BrokenFilter | Self::UsersVanish
        )
    }

    /// The states and notices that it must cause.
    pub(super) fn alarms(self, is_first_mx: bool) -> Vec<&'static str> {
        let mut alarms = match self {
            Self::FullMailbox if is_first_mx => vec!["waiting", "expiring", "mail.expiring"],
            Self::FullMailbox | Self::BrokenFilter | Self::UsersVanish => Vec::new(),
            Self::DiskFull => vec![
                "stalled",
                "delivery.stalled",
                "server.down",
                "server.back",
                "backlog.delivered",
            ],
            _ => vec!["down", "server.down", "server.back", "backlog.delivered"],
        };
        if self.refuses_real_mail() {
            alarms.extend(["refused", "server.refuses"]);
        }
        alarms
    }
}
