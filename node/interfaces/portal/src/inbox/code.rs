//! The random ids by which a form that is posted twice is recognised.

use crate::page::Problem;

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
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(Problem::unable)?;
    Ok(bytes)
}
