//! Rules about what becomes of accepted mail.

pub mod acknowledged_mail_lost;
pub mod bytes_changed;
pub mod command_not_obeyed;
pub mod delivered_although_refused;
pub mod delivered_to_someone_else;
pub mod duplicates;
pub mod duplicates_without_cause;
pub mod early_or_missing_bounce;
pub mod envelope_changed;
pub mod mail_waits_for_a_fit_node;
pub mod out_of_order;
pub mod removed_person_served;
pub mod too_many_duplicates;
pub mod unexpected_mail;
