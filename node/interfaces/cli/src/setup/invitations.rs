//! The lines that set up the other machines of a cluster.

use holdfast_admin_proto::{InviteRequest, StatusReply};
use holdfast_config::Config;

use crate::client::{self, Client};
use crate::failure::Failure;

/// The smallest cluster that can tolerate a node failure.
pub(super) const NODES_WANTED: usize = 3;

const TTL_SECONDS: u64 = 3600;

/// Stands for a name that cannot be guessed. `setup` refuses it.
const ANY_NAME: &str = "MX-NAME";

/// A line for each node that the cluster lacks, each with a token of its own.
pub(super) async fn lines(
    node: &mut Client,
    status: &StatusReply,
    own: &Config,
) -> Result<Vec<String>, Failure> {
    let is_free = |name: &String| status.nodes.iter().all(|it| it.smtp_name != *name);
    let mut names = following(&own.smtp.name).filter(is_free);
    let mut lines = Vec::new();
    for _ in status.nodes.len()..NODES_WANTED {
        let asked = node.invite(InviteRequest {
            ttl_seconds: TTL_SECONDS,
        });
        let token = client::answer("no token was created", asked).await?.token;
        let name = names.next().unwrap_or_else(|| ANY_NAME.to_owned());
        lines.push(format!("holdfast setup {name} --join {token}"));
    }
    Ok(lines)
}

pub(super) fn text(lines: &[String]) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let lines: String = lines.iter().map(|line| format!("    {line}\n\n")).collect();
    format!(
        "\n\nOn each further machine, install the package, and paste one line:\n\n{lines}\
         Correct the host name if yours differs, and add --region NAME to say where the machine is.\n\
         Each line works once, within an hour; this command prints new ones. Keep them secret."
    )
}

/// mx2.holdfast.example, mx3.holdfast.example and so on, for mx1.holdfast.example. Nothing if the first label has no
/// number at its end.
fn following(mx_name: &str) -> impl Iterator<Item = String> {
    let (label, domain) = mx_name.split_once('.').unwrap_or_default();
    let stem = label.trim_end_matches(|it: char| it.is_ascii_digit());
    let width = label.len() - stem.len();
    let own = label[stem.len()..].parse::<u16>();
    let numbers = own.into_iter().flat_map(|own| u32::from(own) + 1..);
    numbers.map(move |number| format!("{stem}{number:0width$}.{domain}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_further_machines_count_on() {
        let next = |name| Vec::from_iter(following(name).take(2));
        assert_eq!(next("mx1.a.example"), ["mx2.a.example", "mx3.a.example"]);
        assert_eq!(
            next("mx09.a1.example"),
            ["mx10.a1.example", "mx11.a1.example"]
        );
        assert_eq!(next("backup.a1.example"), [""; 0]);
    }
}
