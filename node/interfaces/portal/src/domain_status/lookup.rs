//! Finds the domains of an account.

use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::Domain;

use crate::Portal;
use crate::web::Problem;

/// The domain, if it is one of `domains`. Otherwise the answer is the same whether the domain exists or not.
pub(crate) fn domain_of(
    portal: &Portal,
    domains: &[Domain],
    name: &str,
) -> Result<DomainRecord, Problem> {
    let name = Domain::parse(name).map_err(|_| Problem::NotFound)?;
    let domain = domains.iter().find(|domain| domain.own_name() == name);
    let domain = domain.ok_or(Problem::NotFound)?;
    query::domain(&portal.cluster.view(), domain)?.ok_or(Problem::NotFound)
}

/// At most `limit` of the sorted domains after this one.
pub(crate) fn names_after<'a>(
    domains: &'a [Domain],
    after: Option<&str>,
    limit: usize,
) -> &'a [Domain] {
    let begin = after.map_or(0, |after| {
        domains.partition_point(|name| name.as_str() <= after)
    });
    let rest = &domains[begin..];
    &rest[..rest.len().min(limit)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_every_domain_even_if_the_last_one_of_a_page_was_removed() {
        let domains = ["a.example", "b.example", "d.example"];
        let domains = domains.map(|name| Domain::parse(name).unwrap());
        let names = |after, limit| -> Vec<&str> {
            let names = names_after(&domains, after, limit);
            names.iter().map(Domain::as_str).collect()
        };
        assert_eq!(names(None, 2), ["a.example", "b.example"]);
        assert_eq!(names(Some("b.example"), 2), ["d.example"]);
        assert_eq!(names(Some("c.example"), 2), ["d.example"]);
        assert_eq!(names(Some("d.example"), 2), [""; 0]);
    }
}
