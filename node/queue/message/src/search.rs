//! Normalises text for a search that ignores case and accents.

use std::borrow::Cow;

use holdfast_mail::address::to_unicode;
use icu_normalizer::DecomposingNormalizerBorrowed;

/// Joins and normalises `texts`. An international domain is included both in Punycode and in Unicode.
pub fn lines<'a>(texts: impl IntoIterator<Item = &'a str>) -> Box<str> {
    let mut all = String::new();
    for text in texts.into_iter().map(str::to_lowercase) {
        all.extend([&text, "\n"]);
        if let Cow::Owned(in_unicode) = to_unicode(&text) {
            all.extend([&in_unicode, "\n"]);
        }
    }
    without_accents(&all).into()
}

pub fn without_accents(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let apart = DecomposingNormalizerBorrowed::new_nfd().normalize(text);
    apart
        .replace(|c| ('\u{300}'..='\u{36f}').contains(&c), "")
        .into()
}
