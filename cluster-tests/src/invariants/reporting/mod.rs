//! Rules about what the cluster tells people.

pub mod books_do_not_balance;
pub mod green_while_mail_stands;
pub mod green_while_unprotected;
pub mod healthy_without_a_spare;
pub mod outage_not_announced_once;
