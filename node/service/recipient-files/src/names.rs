//! Reads lists with one bare local part on each line, and recognizes column titles.

use holdfast_mail::Domain;

use crate::EVERYONE;
use crate::addresses::{self, Sighting};
use crate::left_out::Why;
use crate::records::Record;

/// A name without a domain that a record has, or the reason why it is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Name(String),
    Not(Why),
    /// The record has no name, and is not reported as left out.
    Nothing,
}

/// The names without a domain in a file, each with the index of its record, in order.
pub(crate) type Bare = Vec<(usize, Named)>;

/// A single word above this many addresses is their title, in whatever language.
const ADDRESSES_BELOW_TITLE: usize = 3;

/// A longer text is no title. Each word of a title is compared with all the words below.
const TITLE_BYTES_MAX: usize = 256;

/// Mailboxes that domains have for services (RFC 2142). Above addresses, such a word is a name.
const SERVICES: &str = "abuse ftp hostmaster info marketing news noc postmaster root sales security support usenet \
                        uucp webmaster www";

/// Titles of columns of names and of addresses, as letters and digits in lower case.
const TITLES: &str = "
    name names username usernames userid login loginname localpart localparts recipient recipients mailbox mailboxes
    alias aliases uid upn userprincipalname samaccountname mailnickname primarysmtp smtp displayname
    benutzer benutzername anmeldename empfänger postfach postfächer nutzer nutzername
    nom noms utilisateur utilisateurs identifiant destinataire destinataires courriel courriels boîteauxlettres
    nombre usuario usuarios correo correos correoelectrónico destinatario destinatarios dirección direcciones
    nome utente utenti indirizzo indirizzi casella posta utilizador utilizadores usuário usuários endereço endereços
    naam gebruiker gebruikers gebruikersnaam ontvanger ontvangers navn brukernavn bruker mottaker mottakere namn
    användare användarnamn mottagare epost epostadress epostadresse brugernavn sähköposti käyttäjä käyttäjätunnus
    nazwa użytkownik użytkownicy odbiorca odbiorcy jméno uživatel příjemce почта имя адрес адреса пользователь
    электроннаяпочта получатель メール メールアドレス 電子メール 名前 ユーザー名 邮箱 电子邮件 电子邮箱 用户名 이메일 이름";

/// Words that are titles only above whole addresses, because they are also common names of mailboxes.
const TITLES_OF_ADDRESSES: &str = "
    mail mails post user users contact contacts account accounts member members kontakt kontakte konto konten
    mitglied mitglieder person persons people employee employees staff id list liste lista to from cc bcc rcpt";

/// Words for an empty cell.
const NOTHING: [&str; 9] = [
    "none",
    "null",
    "nil",
    "n/a",
    "nan",
    "undefined",
    "#n/a",
    "(none)",
    "(null)",
];

enum Shape<'a> {
    Name(&'a str),
    /// Nothing but an address.
    Address,
    /// Nothing that could be read: a line of hyphens, a cell that stands for nothing.
    Noise,
    Other,
}

/// Finds the names in a list that has one name or address on each line. Other lines may precede the list's title.
pub(crate) fn read(records: &[Record<'_>], domain: &Domain) -> Bare {
    let lines = records
        .iter()
        .enumerate()
        .filter(|(_, record)| !record.is_comment);
    let shapes: Vec<_> = lines
        .map(|(at, record)| (at, shape(&record.text, domain)))
        .collect();
    let is_other = |(_, shape): &(usize, Shape<'_>)| matches!(shape, Shape::Other);
    let begin = shapes.iter().rposition(is_other).map_or(0, |last| last + 1);
    let (above, list) = shapes.split_at(begin);
    let addresses = list
        .iter()
        .filter(|(_, shape)| matches!(shape, Shape::Address))
        .count();
    let names = |shapes: &[(usize, Shape<'_>)]| -> Vec<(usize, String)> {
        let names = shapes.iter().filter_map(|(at, shape)| match shape {
            Shape::Name(name) => Some((*at, (*name).to_lowercase())),
            _ => None,
        });
        names.collect()
    };
    let mut listed = names(list);
    let mut bare: Bare = names(above)
        .into_iter()
        .map(|(at, _)| (at, Named::Not(Why::NameOnly)))
        .collect();
    // A title may have several words: `Mailbox name`.
    let has_title = above
        .last()
        .is_some_and(|(at, _)| is_title(&records[*at].text, addresses > 0));
    let has_addresses = above.iter().any(|(at, _)| records[*at].text.contains('@'));
    let mut is_list = above.is_empty() || has_title && addresses == 0 && !has_addresses;
    let first = list
        .iter()
        .find(|(_, shape)| !matches!(shape, Shape::Noise));
    if let Some((first, Shape::Name(word))) = first {
        let is_service = SERVICES
            .split_whitespace()
            .any(|name| word.eq_ignore_ascii_case(name));
        let is_alone = listed.len() == 1 && addresses >= ADDRESSES_BELOW_TITLE && !is_service;
        if *word != EVERYONE && (is_alone || is_title(word, addresses > 0)) {
            listed.remove(0);
            bare.push((*first, Named::Not(Why::Title)));
            // If PowerShell exports plain strings as CSV, it writes only their lengths, under the title `Length`.
            is_list = addresses == 0 && !has_addresses && !word.eq_ignore_ascii_case("length");
        }
    }
    bare.extend(listed.into_iter().map(|(at, name)| {
        if is_list {
            (at, Named::Name(name))
        } else {
            (at, Named::Not(Why::NameOnly))
        }
    }));
    bare
}

fn shape<'a>(text: &'a str, domain: &Domain) -> Shape<'a> {
    let around = |c: char| c.is_whitespace() || "\"'<>,;".contains(c);
    let mut cell = text.trim_matches(around);
    // Postfix's maps have a value behind each name.
    if let Some((name, "OK" | "ok" | "RELAY" | "PERMIT" | "permit")) = cell
        .split_once([' ', '\t'])
        .map(|(name, value)| (name, value.trim()))
    {
        cell = name;
    }
    match cell {
        EVERYONE => Shape::Name(EVERYONE),
        _ if is_nothing(cell) => Shape::Noise,
        _ if cell.contains(|c: char| c.is_whitespace() || ",;\"<>".contains(c)) => Shape::Other,
        _ if cell.contains('@') => Shape::Address,
        _ if is_host(cell, domain) || cell.contains(EVERYONE) => Shape::Noise,
        _ => match addresses::valid(cell, domain) {
            Sighting::Ours(_) => Shape::Name(cell),
            Sighting::Others | Sighting::Odd(_) => Shape::Other,
        },
    }
}

pub(crate) fn is_nothing(cell: &str) -> bool {
    NOTHING.iter().any(|word| cell.eq_ignore_ascii_case(word))
        || cell != EVERYONE && !cell.contains(char::is_alphanumeric)
}

/// Whether a word is the domain or a host below it, as maps of domains have them.
fn is_host(word: &str, domain: &Domain) -> bool {
    let word = word.trim_start_matches('.').to_lowercase();
    let above = word.strip_suffix(domain.as_str());
    above.is_some_and(|above| above.is_empty() || above.ends_with('.'))
}

/// Whether a text is the title of a column. Some words count as titles only above addresses.
pub(crate) fn is_title(text: &str, above_addresses: bool) -> bool {
    if text.len() > TITLE_BYTES_MAX {
        return false;
    }
    let mut words = text.split(|letter: char| !letter.is_alphanumeric());
    let words = words
        .by_ref()
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase);
    let words: Vec<String> = words.collect();
    let is_one = words.len() == 1;
    is_title_word(&words.concat(), above_addresses)
        || !is_one && !words.is_empty() && words.iter().all(|word| is_title_word(word, true))
}

fn is_title_word(word: &str, above_addresses: bool) -> bool {
    let is_in = |titles: &str| titles.split_whitespace().any(|title| title == word);
    let has_part = ["email", "smtpaddress"]
        .iter()
        .any(|part| word.contains(part));
    let ends = [
        "address",
        "addresses",
        "adresse",
        "adressen",
        "adress",
        "adres",
    ];
    let has_end = ends.iter().any(|end| word.ends_with(end));
    let is_known = word == "length" || is_in(TITLES);
    is_known || has_part || has_end || above_addresses && is_in(TITLES_OF_ADDRESSES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_of_a_long_line_are_not_looked_up() {
        assert!(is_title(&"user name ".repeat(2), false));
        assert!(!is_title(&"user name ".repeat(100), false));
    }
}
