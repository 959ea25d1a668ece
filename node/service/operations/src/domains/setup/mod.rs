//! The steps at a customer's own mail server, so that it accepts mail from this cluster.
//!
//! Each product has one text in `setup/`. A paragraph is a step, and an indented paragraph after it is what to paste.
//! The paragraphs after `---` say what to look for in the header of a message. These words are replaced:
//!
//! | word | with |
//! |---|---|
//! | `%domain%` | the domain |
//! | `%name%` | the name of the nodes' SPF record |
//! | `%each%` | an address; the line is repeated for each one |
//! | `%host%` | a node's name; the line is repeated for each one |
//! | `%semicolons%` | all addresses, with semicolons |
//! | `%ipv4%` | all IPv4 addresses, with commas |
//! | `%quoted%` | all addresses in quotes, with commas |
//! | `%spaced%` | all addresses, with spaces |
//! | `%hosts%` | the nodes' names in quotes, with commas |
//! | `%bracketed%` | all addresses with commas, IPv6 in brackets |

pub mod node_addresses;
pub mod restored;

use std::net::IpAddr;

use holdfast_mail::Domain;

use node_addresses::Published;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Product {
    Microsoft365,
    Google,
    Exchange,
    Postfix,
    Mailcow,
    Exim,
    Stalwart,
    MailInABox,
}

impl Product {
    pub const ALL: [Self; 8] = [
        Self::Microsoft365,
        Self::Google,
        Self::Exchange,
        Self::Postfix,
        Self::Mailcow,
        Self::Exim,
        Self::Stalwart,
        Self::MailInABox,
    ];

    /// The product's name in commands and URLs.
    pub fn word(self) -> &'static str {
        self.into()
    }

    pub fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|product| product.word() == word)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Microsoft365 => "Microsoft 365",
            Self::Google => "Google Workspace",
            Self::Exchange => "Exchange Server",
            Self::Postfix => "Postfix, with or without rspamd",
            Self::Mailcow => "mailcow",
            Self::Exim => "Exim, also with cPanel or DirectAdmin",
            Self::Stalwart => "Stalwart",
            Self::MailInABox => "Mail-in-a-Box",
        }
    }

    /// The hosted product that a primary belongs to, by the name of its host.
    pub fn of_host(host: &str) -> Option<Self> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let is_below = |names: &[&str]| names.iter().any(|name| host.ends_with(name));
        if is_below(&[".mail.protection.outlook.com", ".mx.microsoft"]) {
            Some(Self::Microsoft365)
        } else if is_below(&[".google.com", ".googlemail.com"]) {
            Some(Self::Google)
        } else {
            None
        }
    }

    fn text(self) -> &'static str {
        match self {
            Self::Microsoft365 => include_str!("microsoft365.txt"),
            Self::Google => include_str!("google.txt"),
            Self::Exchange => include_str!("exchange.txt"),
            Self::Postfix => include_str!("postfix.txt"),
            Self::Mailcow => include_str!("mailcow.txt"),
            Self::Exim => include_str!("exim.txt"),
            Self::Stalwart => include_str!("stalwart.txt"),
            Self::MailInABox => include_str!("mailinabox.txt"),
        }
    }
}

/// The steps for one product, with this cluster's addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guide {
    pub steps: Vec<Step>,
    /// What to look for in the header of a message.
    pub signs: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Step {
    pub text: String,
    /// What to paste; empty: nothing.
    pub paste: String,
}

impl Step {
    pub fn rows(&self) -> usize {
        self.paste.lines().count()
    }
}

pub fn guide(product: Product, domain: &Domain, published: &Published) -> Guide {
    let words = Placeholders::new(domain, published);
    let (steps, signs) = product
        .text()
        .split_once("\n---\n")
        .unwrap_or((product.text(), ""));
    let mut guide = Guide {
        steps: Vec::new(),
        signs: paragraphs(signs).map(|text| words.in_prose(text)).collect(),
    };
    for paragraph in paragraphs(steps) {
        match guide.steps.last_mut() {
            Some(step) if paragraph.starts_with(INDENT) => step.paste = words.in_paste(paragraph),
            _ => guide.steps.push(Step {
                text: words.in_prose(paragraph),
                paste: String::new(),
            }),
        }
    }
    guide
}

/// How each line begins that is to be pasted.
const INDENT: &str = "    ";

fn paragraphs(text: &str) -> impl Iterator<Item = &str> {
    let all = text.split("\n\n").map(|text| text.trim_matches('\n'));
    all.filter(|text| !text.is_empty())
}

struct Placeholders {
    all: [(&'static str, String); 8],
    /// The placeholders whose line is repeated for each value.
    repeated: [(&'static str, Vec<String>); 2],
}

impl Placeholders {
    fn new(domain: &Domain, published: &Published) -> Self {
        let addresses = published.addresses();
        let joined = |write: fn(&IpAddr) -> Option<String>, between: &str| {
            let written: Vec<String> = addresses.iter().filter_map(write).collect();
            written.join(between)
        };
        let hosts = published.nodes.iter();
        let hosts: Vec<String> = hosts.map(|node| format!("\"{}\"", node.host)).collect();
        Self {
            all: [
                ("%domain%", domain.to_string()),
                ("%name%", published.name.clone()),
                ("%ipv4%", joined(ipv4, ",")),
                ("%quoted%", joined(quoted, ", ")),
                ("%spaced%", joined(|address| Some(address.to_string()), " ")),
                (
                    "%semicolons%",
                    joined(|address| Some(address.to_string()), " ; "),
                ),
                ("%hosts%", hosts.join(", ")),
                ("%bracketed%", joined(bracketed, ", ")),
            ],
            repeated: [
                (
                    "%each%",
                    addresses.iter().map(ToString::to_string).collect(),
                ),
                (
                    "%host%",
                    published.nodes.iter().map(|it| it.host.clone()).collect(),
                ),
            ],
        }
    }

    /// Joins a paragraph into one line, and fills in its placeholders.
    fn in_prose(&self, text: &str) -> String {
        self.filled(&text.replace('\n', " "))
    }

    /// Removes the indent of a block to paste, and fills in its placeholders.
    fn in_paste(&self, text: &str) -> String {
        let lines = text
            .lines()
            .map(|line| line.strip_prefix(INDENT).unwrap_or(line));
        let mut pasted = Vec::new();
        for line in lines {
            match self.repeated.iter().find(|(word, _)| line.contains(word)) {
                Some((word, values)) => {
                    pasted.extend(values.iter().map(|it| line.replace(word, it)))
                }
                None => pasted.push(self.filled(line)),
            }
        }
        pasted.join("\n")
    }

    fn filled(&self, text: &str) -> String {
        let words = self.all.iter();
        words.fold(text.to_owned(), |text, (word, value)| {
            text.replace(word, value)
        })
    }
}

fn ipv4(address: &IpAddr) -> Option<String> {
    address.is_ipv4().then(|| address.to_string())
}

fn quoted(address: &IpAddr) -> Option<String> {
    Some(format!("\"{address}\""))
}

fn bracketed(address: &IpAddr) -> Option<String> {
    Some(match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    })
}

#[cfg(test)]
mod tests {
    use super::node_addresses::NodeAddresses;
    use super::*;

    fn guide_for(product: Product) -> Guide {
        let addresses = ["192.0.2.1", "198.51.100.1", "2001:db8::1"];
        let published = Published {
            name: "nodes.ours.example".to_owned(),
            nodes: vec![NodeAddresses {
                host: "mx1.ours.example".to_owned(),
                addresses: addresses.map(|it| it.parse().unwrap()).to_vec(),
                missing: None,
            }],
            records: Vec::new(),
        };
        guide(product, &Domain::parse("a.example").unwrap(), &published)
    }

    #[test]
    fn every_product_has_steps_with_the_real_addresses_and_signs_of_success() {
        for product in Product::ALL {
            assert_eq!(Product::named(product.word()), Some(product));
            let guide = guide_for(product);
            let texts = guide.steps.iter().map(|step| step.text.clone());
            let pastes = guide.steps.iter().map(|step| step.paste.clone());
            let all: Vec<String> = texts.chain(pastes).chain(guide.signs.clone()).collect();
            let all = all.join("\n");
            assert!(
                guide.steps.len() > 1 && !guide.signs.is_empty(),
                "{product:?}"
            );
            assert!(all.contains("192.0.2.1"), "{product:?}: {all}");
            assert!(!all.contains('%'), "{product:?}: {all}");
            assert!(guide.steps.iter().all(|step| !step.text.starts_with(' ')));
        }
    }

    #[test]
    fn addresses_are_written_as_each_product_reads_them() {
        let pasted = |product| {
            let steps = guide_for(product).steps.into_iter();
            steps.map(|step| step.paste).collect::<Vec<_>>().join("\n")
        };
        let microsoft = pasted(Product::Microsoft365);
        for line in [
            "  -SenderIPAddresses 192.0.2.1,198.51.100.1 -RestrictDomainsToIPAddresses $false -RequireTls $false",
            "Set-InboundConnector \"Backup MX\" -EFSkipIPs 192.0.2.1,198.51.100.1",
        ] {
            assert!(microsoft.lines().any(|it| it == line), "{microsoft}");
        }
        assert!(pasted(Product::Google).contains("192.0.2.1\n198.51.100.1\n2001:db8::1"));
        let exchange = "@{Add=\"192.0.2.1\", \"198.51.100.1\", \"2001:db8::1\"}";
        assert!(pasted(Product::Exchange).contains(exchange));
        let postfix = pasted(Product::Postfix);
        for line in [
            "192.0.2.1 permit",
            "ignoreip = 127.0.0.1/8 ::1 192.0.2.1 198.51.100.1 2001:db8::1",
            "fail2ban-client reload",
            "smtpd_authorized_xclient_hosts = 192.0.2.1, 198.51.100.1, [2001:db8::1]",
            "    hostname_map = [\"mx1.ours.example\"];",
        ] {
            assert!(postfix.lines().any(|it| it == line), "{postfix}");
        }
        assert!(
            pasted(Product::Exim).contains("!hosts = <; 192.0.2.1 ; 198.51.100.1 ; 2001:db8::1")
        );
        assert!(pasted(Product::MailInABox).contains("\nmx: mx1.ours.example\n"));
        assert!(pasted(Product::Mailcow).contains("\"hostname\": \"nodes.ours.example\""));
    }

    #[test]
    fn the_steps_for_google_say_who_applies_dmarc_and_at_which_price() {
        let steps = guide_for(Product::Google).steps;
        for (option, words) in [
            ("--while-up defer", "leaves SPF and DMARC"),
            ("--sender-check refuse", "mailing lists"),
        ] {
            let command = format!("holdfast domain set a.example {option}");
            let step = steps.iter().find(|step| step.paste == command).unwrap();
            assert!(step.text.contains(words), "{step:?}");
        }
    }

    #[test]
    fn hosted_products_are_known_by_their_servers() {
        for (host, product) in [
            (
                "a-example.mail.protection.outlook.com",
                Some(Product::Microsoft365),
            ),
            ("ASPMX.L.Google.com.", Some(Product::Google)),
            ("mail.a.example", None),
            ("192.0.2.25", None),
        ] {
            assert_eq!(Product::of_host(host), product, "{host}");
        }
    }
}
