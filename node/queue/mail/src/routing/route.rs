//! Which hosts to try for a domain, and in what order (RFC 5321 section 5.1).
//!
//! Pure: the input is the domain's MX records and a random number, the output is host names.

/// One MX record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exchanger {
    pub preference: u16,
    /// Without a final dot. An empty name is the root: the domain takes no mail (RFC 7505).
    pub host: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the domain takes no mail: its MX record says so (RFC 7505)")]
pub struct NullMx;

/// The hosts by preference, the best first. The random number `draw` rotates hosts of equal preference.
pub fn by_preference(
    mut exchangers: Vec<Exchanger>,
    draw: u32,
) -> Result<Vec<Vec<String>>, NullMx> {
    exchangers.retain(|mx| !mx.host.is_empty());
    if exchangers.is_empty() {
        return Err(NullMx);
    }
    exchangers.sort_by_key(|mx| mx.preference);
    let shuffled = |equal: &[Exchanger]| {
        let mut hosts: Vec<String> = equal.iter().map(|mx| mx.host.clone()).collect();
        hosts.rotate_left(draw as usize % equal.len());
        hosts
    };
    let ranks = exchangers.chunk_by(|a, b| a.preference == b.preference);
    Ok(ranks.map(shuffled).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mx(list: &[(u16, &str)]) -> Vec<Exchanger> {
        list.iter()
            .map(|(preference, host)| Exchanger {
                preference: *preference,
                host: (*host).to_owned(),
            })
            .collect()
    }

    fn route(list: &[(u16, &str)], draw: u32) -> Result<Vec<Vec<String>>, NullMx> {
        by_preference(mx(list), draw)
    }

    /// RFC 5321 section 5.1: "If there are multiple destinations with the same preference and
    /// there is no clear reason to favor one …, then the sender-SMTP MUST randomize them".
    #[test]
    fn the_best_is_first_and_equals_take_turns() {
        let list = [(20, "c"), (10, "a"), (10, "b")];
        assert_eq!(route(&list, 0).unwrap(), [&["a", "b"][..], &["c"]]);
        assert_eq!(route(&list, 1).unwrap(), [&["b", "a"][..], &["c"]]);
    }

    #[test]
    fn a_null_mx_takes_no_mail() {
        assert_eq!(route(&[(0, "")], 0), Err(NullMx));
    }
}
