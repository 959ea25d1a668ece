//! The secret code in a link to an inbox. It can be printed, typed, and read out over the telephone.

use crate::Error;

/// Crockford's base 32. It has no letters that look alike.
const LETTERS: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";

/// This gives 80 random bits, so codes need neither a slow hash nor a limit on attempts.
const LENGTH: usize = 16;

/// A random code, in groups of four characters.
pub(super) fn new() -> Result<String, Error> {
    let mut bytes = [0; LENGTH];
    getrandom::fill(&mut bytes).map_err(Error::broken)?;
    let letters = bytes.map(|byte| char::from(LETTERS[usize::from(byte) % LETTERS.len()]));
    Ok(Vec::from_iter(letters.chunks(4).map(String::from_iter)).join("-"))
}

/// The hash that the ledger stores. Case, separators and look-alike characters do not change it.
pub fn hash(typed: &str) -> [u8; 32] {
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
