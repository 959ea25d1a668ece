//! A new primary with a new route.
