//! Links to inboxes that must not be mailed.
