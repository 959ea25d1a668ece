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

/// The text must be in lower case.
pub fn without_accents(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return text.into();
    }
    let apart = DecomposingNormalizerBorrowed::new_nfd().normalize(text);
    let mut plain = String::with_capacity(apart.len());
    for letter in apart.chars() {
        match plain_spelling(letter) {
            Some(letters) => plain.push_str(letters),
            None => plain.push(letter),
        }
    }
    plain.into()
}

/// What a person types for an accent, or for a letter that Unicode does not split into a base and an accent.
fn plain_spelling(letter: char) -> Option<&'static str> {
    Some(match letter {
        '\u{300}'..='\u{36f}' => "",
        'æ' => "ae",
        'đ' | 'ð' => "d",
        'ħ' => "h",
        'ı' => "i",
        'ł' => "l",
        'ø' => "o",
        'œ' => "oe",
        'ß' => "ss",
        'ŧ' => "t",
        'þ' => "th",
        'ς' => "σ",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_as_it_is_typed_on_an_english_keyboard() {
        let names = "Tromsø ŁÓDŹ Straße Đặng Ærø Işık İzmir Þórður Fähre";
        assert_eq!(
            &*lines([names]),
            "tromso lodz strasse dang aero isik izmir thordur fahre\n"
        );
    }
}
