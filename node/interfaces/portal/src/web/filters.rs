//! How all templates write times, sizes, durations and numbers: `{{ row.received_at|time }}`.
//!
//! A file with a template imports this module as `filters`.

#![expect(unreachable_pub, reason = "`filter_fn` generates public methods")]

use std::fmt::Write as _;
use std::time::Duration;

use askama::filters::{Html, Safe, escape};
use askama::{Result, Values, filter_fn};
use holdfast_mail::sentence::Part;
use holdfast_mail::{Sentence, Timestamp, readable};

use super::time::{Style, Time};

/// `Fri 1 Jan, 11:00`
#[filter_fn]
pub(crate) fn time(at: &Timestamp, _: &dyn Values) -> Result<Time> {
    Ok(Time::new(*at, Style::Minute))
}

/// `Fri 1 Jan, 11:00:15`
#[filter_fn]
pub(crate) fn exact_time(at: &Timestamp, _: &dyn Values) -> Result<Time> {
    Ok(Time::new(*at, Style::Second))
}

/// `11:00` today, and `1 Jan` on other days.
#[filter_fn]
pub(crate) fn short_time(at: &Timestamp, _: &dyn Values) -> Result<Time> {
    Ok(Time::new(*at, Style::Short))
}

/// `11:00:15`
#[filter_fn]
pub(crate) fn clock(at: &Timestamp, _: &dyn Values) -> Result<Time> {
    Ok(Time::new(*at, Style::Clock))
}

/// `{{ since|until(end) }}`: `Fri 1 Jan, 11:00–12:30`
#[filter_fn]
pub(crate) fn until(from: &Timestamp, _: &dyn Values, end: &Timestamp) -> Result<Time> {
    Ok(Time::new(*from, Style::Until(*end)))
}

/// The text, with its times on the reader's clock.
#[filter_fn]
pub(crate) fn sentence(sentence: &Sentence, _: &dyn Values) -> Result<Safe<String>> {
    let mut html = String::new();
    for part in sentence.parts() {
        match *part {
            Part::Text(ref text) => write!(html, "{}", escape(text, Html)?),
            Part::Time(at) => write!(html, "{}", Time::new(at, Style::Minute)),
            Part::Period(from, end) => write!(html, "{}", Time::new(from, Style::Until(end))),
        }?;
    }
    Ok(Safe(html))
}

/// `2 hours 14 minutes`
#[filter_fn]
pub(crate) fn duration(span: &Duration, _: &dyn Values) -> Result<String> {
    Ok(readable::span_in_words(*span))
}

/// `41 MB`
#[filter_fn]
pub(crate) fn size(bytes: &u64, _: &dyn Values) -> Result<String> {
    Ok(readable::bytes(*bytes))
}

/// `2,031`
#[filter_fn]
pub(crate) fn number(number: &u64, _: &dyn Values) -> Result<String> {
    Ok(readable::grouped(*number))
}

/// `{{ queued|counted("message") }}`: `2,031 messages`
#[filter_fn]
pub(crate) fn counted(number: &u64, _: &dyn Values, noun: &str) -> Result<String> {
    Ok(readable::count(*number, noun))
}
