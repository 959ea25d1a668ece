//! The secret code in a link to an inbox. It can be printed, typed, and read out over the telephone.

use crate::page::Problem;

/// Crockford's base 32. It has no letters that look alike.
const LETTERS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// This gives 80 random bits, so codes need neither a slow hash nor a limit on attempts.
const LENGTH: usize = 16;

/// A random code, in groups of four characters.
pub(crate) fn new() -> Result<String, Problem> {
    let letters =
        random::<LENGTH>()?.map(|octet| char::from(LETTERS[usize::from(octet) % LETTERS.len()]));
    Ok(Vec::from_iter(letters.chunks(4).map(String::from_iter)).join("-"))
}

/// The hash that the ledger stores. Case, separators and look-alike characters do not change it.
pub(crate) fn hash(typed: &str) -> [u8; 32] {
    let letters = typed.chars().filter(char::is_ascii_alphanumeric);
    let code = letters.map(|letter| match letter.to_ascii_uppercase() {
        'O' => '0',
        'I' | 'L' => '1',
        other => other,
    });
    blake3::derive_key(
        "holdfast 2026 inbox codes",
        String::from_iter(code).as_bytes(),
    )
}

/// A random 128-bit id for a form, in hexadecimal.
pub(crate) fn nonce() -> Result<String, Problem> {
    Ok(format!("{:032x}", u128::from_be_bytes(random()?)))
}

pub(crate) fn read_nonce(text: &str) -> Result<u128, Problem> {
    let nonce = u128::from_str_radix(text, 16)
        .ok()
        .filter(|_| text.len() == 32);
    nonce.ok_or_else(Problem::damaged_form)
}

fn random<const N: usize>() -> Result<[u8; N], Problem> {
    let mut octets = [0; N];
    getrandom::fill(&mut octets).map_err(Problem::unable)?;
    Ok(octets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_found_however_it_is_typed() {
        assert_eq!(hash("01AB-1CDE"), hash(" olab \u{2013} Icde\n"));
        assert_ne!(hash("01AB-1CDE"), hash("01AB-1CDF"));
        let code = new().unwrap();
        assert_eq!(code.split('-').map(str::len).collect::<Vec<_>>(), [4; 4]);
        assert_ne!(hash(&code), hash(&new().unwrap()));
    }
}
