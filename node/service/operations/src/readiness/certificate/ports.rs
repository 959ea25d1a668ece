//! Goes the way of an authority to port 80, and the way of a browser to the portal, at every address of a name.

use std::collections::BTreeSet;
use std::io::ErrorKind::{AddrNotAvailable, NetworkUnreachable, TimedOut};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Request, Response, StatusCode, Uri, header};
use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_ledger::query::Acme;
use holdfast_net::connect;
use holdfast_net::dns::ascii;
use holdfast_net::tls::{self, Trust};
use holdfast_transport::http_client::{self, UrlOrigin};
use tokio::time::timeout;

use super::SHOW;
use crate::acme::PROBE_PATH;
use crate::readiness::{Finding, Node, Subject};

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
const VISIT_TIME_MAX: Duration = Duration::from_secs(15);
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// Every portal serves this style sheet, and another web site hardly does.
const PORTAL_PATH: &str = "/brand.css";

/// Why an address gave no answer.
#[derive(Debug)]
enum Miss {
    /// The cause may be this node's own network or name server.
    NotTried(String),
    Closed(String),
    Tls(String),
}

/// Where a request went, and its answer.
type Visit = (String, Result<Response<Bytes>, Miss>);

/// Whether the challenge of the next order is answered for each node's name, and for each further MX name.
pub(super) async fn challenges(
    cluster: &Cluster,
    nodes: &[Node],
    acme: Option<&Acme>,
) -> Vec<Finding> {
    let Some(acme) = acme else {
        return Vec::new();
    };
    let further = acme.directory.mx_names.iter();
    let (mut findings, of_further) = tokio::join!(
        join_all(nodes.iter().map(|it| challenge(cluster, it, nodes))),
        join_all(further.map(|host| probe(cluster, host, nodes)))
    );
    findings.extend(of_further);
    findings
}

async fn challenge(cluster: &Cluster, node: &Node, nodes: &[Node]) -> Finding {
    let name = &node.member.name;
    let host = ascii(&node.member.smtp_name);
    let of = format!("{host}:80");
    match &node.setup {
        Err(why) => Subject::Certificate
            .not_tried(of, format!("port 80 of {name} was not tested: {why}"))
            .to_try("holdfast cluster status"),
        Ok(setup) if !setup.answers_acme => Subject::Certificate.fault(
            of,
            format!(
                "{name} does not listen on port 80, so the next order of the certificate fails"
            ),
            format!(
                "on {name}: systemctl enable holdfast-acme.socket && systemctl restart holdfast"
            ),
        ),
        Ok(_) => probe(cluster, &host, nodes).await,
    }
}

async fn probe(cluster: &Cluster, host: &str, nodes: &[Node]) -> Finding {
    let visits = visit_all(cluster, &format!("http://{host}{PROBE_PATH}")).await;
    let ours = Vec::from_iter(nodes.iter().map(|it| it.member.smtp_name.as_str()));
    judge_challenge(&format!("{host}:80"), &visits, &ours)
}

/// `ours` are the SMTP names of the nodes. Any node may answer for any name.
fn judge_challenge(of: &str, visits: &[Visit], ours: &[&str]) -> Finding {
    for (at, answer) in visits {
        let why = match answer {
            Ok(answer) if ours.iter().any(|it| answer.body() == it.as_bytes()) => continue,
            Ok(answer) => format!("another server answers {}", answer.status()),
            Err(Miss::NotTried(_)) => continue,
            Err(Miss::Closed(why) | Miss::Tls(why)) => why.clone(),
        };
        let found = format!("{of} does not answer an authority's challenge at {at}: {why}");
        let fix = format!(
            "open port 80 of {at} in the firewall, and let it lead to a node's acme.listen"
        );
        return Subject::Certificate.fault(of, found, fix);
    }
    good_if_tried(
        Subject::Certificate,
        of,
        visits,
        "answers an authority's challenge",
    )
}

/// Whether the links in notices open. A cluster without a portal has no finding.
pub(super) async fn portals(
    cluster: &Cluster,
    nodes: &[Node],
    acme: Option<&Acme>,
) -> Vec<Finding> {
    let urls: BTreeSet<&str> = nodes
        .iter()
        .filter_map(|it| it.setup.as_ref().ok()?.portal_url.as_deref())
        .collect();
    let has_files = nodes
        .iter()
        .any(|it| it.setup.as_ref().is_ok_and(|it| it.has_certificate_files));
    let fix = match acme {
        _ if has_files => "put a public certificate that also has this name into smtp.tls_cert",
        Some(acme) if acme.left_out.is_some() => {
            "see why the name was left out: holdfast cluster acme show"
        }
        _ => SHOW,
    };
    let mut findings = join_all(urls.iter().map(|url| portal(cluster, url, fix))).await;
    if urls.len() > 1
        && query::domains_with_issuer(&cluster.view(), 1).is_ok_and(|it| !it.is_empty())
    {
        let found = format!(
            "the nodes have different portal URLs ({}), and single sign-on works only at the one that the identity provider knows",
            Vec::from_iter(urls.iter().copied()).join(", ")
        );
        let fix = "remove portal.url from the configuration files, restart those nodes, and run: holdfast cluster settings --portal-url URL";
        findings.push(Subject::Portal.fault("single sign-on", found, fix));
    }
    for node in nodes {
        let name = &node.member.name;
        match (&node.setup, urls.first()) {
            (Err(why), _) => {
                let why = format!("the portal's URL at {name} is not known: {why}");
                findings.push(
                    Subject::Portal
                        .not_tried("", why)
                        .to_try("holdfast cluster status"),
                );
            }
            (Ok(setup), Some(url)) if setup.portal_url.is_none() => {
                let found = format!("the notices of {name} have no link to the portal");
                let fix = format!("holdfast cluster settings --portal-url {url}");
                findings.push(Subject::Portal.advice(name, found, fix));
            }
            _ => {}
        }
    }
    findings
}

async fn portal(cluster: &Cluster, url: &str, certificate_fix: &str) -> Finding {
    judge_portal(
        url,
        &visit_all(cluster, &format!("{url}{PORTAL_PATH}")).await,
        certificate_fix,
    )
}

fn judge_portal(url: &str, visits: &[Visit], certificate_fix: &str) -> Finding {
    let is_portal = |answer: &Response<Bytes>| {
        let kind = answer.headers().get(header::CONTENT_TYPE);
        answer.status() == StatusCode::OK
            && kind.is_some_and(|it| it.as_bytes().starts_with(b"text/css"))
    };
    for (at, answer) in visits {
        let (why, fix) = match answer {
            Ok(answer) if !is_portal(answer) => (
                format!(
                    "the answer ({}) is not that of a working portal",
                    answer.status()
                ),
                format!("see whether {at} is a node, and is well: holdfast cluster status"),
            ),
            Ok(_) | Err(Miss::NotTried(_)) => continue,
            Err(Miss::Tls(why)) => (why.clone(), certificate_fix.to_owned()),
            Err(Miss::Closed(why)) => (
                why.clone(),
                format!(
                    "on {at}, open the firewall, and: systemctl enable holdfast-portal.socket && systemctl restart holdfast"
                ),
            ),
        };
        return Subject::Portal.fault(url, format!("{url} does not open at {at}: {why}"), fix);
    }
    good_if_tried(Subject::Portal, url, visits, "opens without a warning")
}

fn good_if_tried(subject: Subject, of: &str, visits: &[Visit], good: &str) -> Finding {
    for (at, answer) in visits {
        if let Err(Miss::NotTried(why)) = answer {
            let finding = subject.not_tried(of, format!("{of} cannot be tried at {at}: {why}"));
            return finding
                .to_try("check the name's records, or type this command at another node");
        }
    }
    subject.good(of, format!("{of} {good}"))
}

async fn visit_all(cluster: &Cluster, url: &str) -> Vec<Visit> {
    let untried = |why: String| vec![("all addresses".to_owned(), Err(Miss::NotTried(why)))];
    // A text that is no URL becomes a path, which has no origin.
    let url: Uri = url.parse().unwrap_or_default();
    let origin = match UrlOrigin::from_url(&url) {
        Ok(origin) => origin,
        Err(why) => return untried(why.to_string()),
    };
    let resolver = cluster.resolver();
    let own_name = cluster.me().smtp_name.clone();
    let (found, own) = tokio::join!(resolver.look_up(origin.host), resolver.look_up(&own_name));
    let visiting = found.known.iter().map(|ip| {
        let address = SocketAddr::new(*ip, origin.port);
        timeout(
            VISIT_TIME_MAX,
            visit(&origin, url.path(), address, own.known.contains(ip)),
        )
    });
    let answers = join_all(visiting).await;
    let mut visits = match found.missing {
        Some(why) => untried(why),
        None if answers.is_empty() => untried("the DNS has none".to_owned()),
        None => Vec::new(),
    };
    for (ip, answer) in found.known.iter().zip(answers) {
        let answer = answer.unwrap_or_else(|_| Err(Miss::Closed("no answer in time".to_owned())));
        visits.push((ip.to_string(), answer));
    }
    visits
}

async fn visit(
    origin: &UrlOrigin<'_>,
    path: &str,
    address: SocketAddr,
    is_own: bool,
) -> Result<Response<Bytes>, Miss> {
    let request = Request::get(path).header(header::HOST, origin.host);
    let request = request
        .body(Body::empty())
        .map_err(|why| Miss::NotTried(why.to_string()))?;
    let mut connected = connect::tcp(address, CONNECT_TIME_MAX).await;
    // Behind NAT, a machine often does not reach its own public address.
    if is_own && connected.as_ref().is_err_and(|why| why.kind() == TimedOut) {
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()));
        connected = connect::tcp(local, CONNECT_TIME_MAX).await.or(connected);
    }
    let stream = connected.map_err(|why| match why.kind() {
        NetworkUnreachable | AddrNotAvailable => Miss::NotTried(why.to_string()),
        TimedOut if is_own => Miss::NotTried(why.to_string()),
        _ => Miss::Closed(why.to_string()),
    })?;
    let answer = if origin.is_secure {
        let secured = tls::client(stream, origin.host, Trust::Roots).await;
        let stream = secured.map_err(|why| Miss::Tls(why.to_string()))?;
        http_client::exchange(stream, request, 0).await
    } else {
        http_client::exchange(stream, request, ANSWER_BYTES_MAX).await
    };
    let answer = answer.map_err(|why| Miss::Closed(why.to_string()))?;
    // An authority follows redirects (RFC 8555 section 8.3), perhaps to a node.
    if !origin.is_secure && answer.status().is_redirection() {
        return Err(Miss::NotTried("another server redirects it".to_owned()));
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One visit for each word: a miss, a status, or type and body of an answer.
    fn visits(words: &str) -> Vec<Visit> {
        let answer = |word: &str| match word {
            "unrouted" => Err(Miss::NotTried(word.to_owned())),
            "closed" => Err(Miss::Closed(word.to_owned())),
            "untrusted" => Err(Miss::Tls(word.to_owned())),
            _ => {
                let answer = Response::builder().status(word.parse::<u16>().unwrap_or(200));
                let answer = answer.header(header::CONTENT_TYPE, word);
                Ok(answer.body(Bytes::from(word.to_owned())).unwrap())
            }
        };
        words
            .split(' ')
            .map(|word| ("192.0.2.1".to_owned(), answer(word)))
            .collect()
    }

    #[test]
    fn a_node_must_answer_the_challenge_at_every_address() {
        for (answers, verdict) in [
            ("mx1 mx2", "good"),
            ("mx1 closed", "fault"),
            ("mx1 welcome", "fault"),
            ("404", "fault"),
            ("mx1 unrouted", "not_tried"),
            ("unrouted closed", "fault"),
        ] {
            let finding = judge_challenge("mx1:80", &visits(answers), &["mx1", "mx2"]);
            assert_eq!(finding.verdict.word(), verdict, "{answers}");
        }
    }

    #[test]
    fn the_portal_must_open_at_every_address() {
        for (answers, words) in [
            ("text/css text/css", "good portal"),
            ("text/css text/html", "not that of a working portal"),
            ("text/css closed", "holdfast-portal.socket"),
            ("text/css untrusted", "fix: order"),
            ("503", "fault portal"),
            ("text/css unrouted", "not_tried portal"),
        ] {
            let finding = judge_portal("https://portal", &visits(answers), "order").to_string();
            assert!(finding.contains(words), "{answers}: {finding}");
        }
    }
}
