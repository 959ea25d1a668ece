//! Explains what is wrong in a file, and what to write instead.

use super::text;

/// Every setting, with an example. The manual's page of settings has the same.
pub(super) const EXAMPLES: [(&str, &str); 49] = [
    ("data_dir", r#""/var/lib/holdfast""#),
    ("name", r#""fra1""#),
    ("region", r#""eu""#),
    ("wan_profile", r#""regional""#),
    ("smtp.name", r#""mx1.holdfast.example""#),
    ("smtp.postmaster", r#""postmaster@example.org""#),
    ("smtp.listen", r#"["0.0.0.0:25", "[::]:25"]"#),
    ("smtp.public_address", r#""mx1.holdfast.example:25""#),
    ("smtp.proxies", r#"["10.0.0.0/24"]"#),
    ("smtp.tls_cert", r#""/etc/holdfast/mx1.pem""#),
    ("smtp.tls_key", r#""/etc/holdfast/mx1.key""#),
    ("cluster.address", r#""fra1.holdfast.example:7400""#),
    ("cluster.listen", r#""0.0.0.0:7400""#),
    ("admin.socket", r#""/run/holdfast/admin.sock""#),
    ("admin.listen", r#""0.0.0.0:8443""#),
    ("console.listen", r#""127.0.0.1:8444""#),
    ("console.url", r#""https://console.example.net:8444""#),
    (
        "console.issuer",
        r#""https://login.example.net/realms/staff""#,
    ),
    ("console.client_id", r#""holdfast""#),
    (
        "console.client_secret_file",
        r#""/etc/holdfast/console.secret""#,
    ),
    ("history.keep", r#""30d""#),
    ("metrics.listen", r#""127.0.0.1:9400""#),
    ("traces.collector", r#""127.0.0.1:4317""#),
    ("portal.listen", r#"["0.0.0.0:443", "[::]:443"]"#),
    ("portal.url", r#""https://portal.example.net""#),
    ("portal.password_reset", "false"),
    ("submission.listen", r#""0.0.0.0:587""#),
    ("submission.listen_tls", r#""0.0.0.0:465""#),
    ("finger.listen", r#""0.0.0.0:79""#),
    ("atrn.listen", r#""0.0.0.0:366""#),
    ("acme.listen", r#""0.0.0.0:80""#),
    ("dns.servers", r#"["192.0.2.53"]"#),
    ("limits.connections_max", "1000"),
    ("limits.connections_per_client_max", "50"),
    ("limits.message_bytes_max", r#""50MB""#),
    ("limits.disk_free_min_bytes", r#""2GB""#),
    ("courier.connections_max", "10"),
    ("courier.mailbox_per_minute", "50"),
    ("courier.relay_via", r#""smtp.holdfast.example:25""#),
    ("courier.relay_tls", r#""verified""#),
    ("courier.relay_user", r#""holdfast""#),
    (
        "courier.relay_password_file",
        r#""/etc/holdfast/relay.password""#,
    ),
    ("filters.rspamd", r#""http://127.0.0.1:11333""#),
    (
        "filters.rspamd_password_file",
        r#""/etc/holdfast/rspamd.password""#,
    ),
    ("filters.rspamd_seconds_max", "5"),
    ("filters.blocklists", r#"["zen.example"]"#),
    ("log.format", r#""json""#),
    ("log.level", r#""info""#),
    ("log.addresses", "true"),
];

/// The settings without a default.
pub(super) const NEEDED: [&str; 4] = ["data_dir", "name", "smtp.name", "cluster.address"];

/// Rewords an error of the `toml` library, which has only a message, and says what to write instead.
pub(super) fn explain(message: &str, text: &str, line: Option<usize>) -> (String, Option<String>) {
    if let Some((unknown, known)) = unknown_key(message) {
        let fix = match (place_of(unknown, text), nearest(unknown, &known)) {
            (Some(place), _) => place,
            (None, Some(near)) => format!("did you mean `{near}`?"),
            (None, None) => format!("valid here: {}", known.join(", ")),
        };
        return (format!("unknown key `{unknown}`"), Some(fix));
    }
    let message = message.trim().replace('\n', ", ");
    let Some(line) = line else {
        return (message, None);
    };
    if let Some(key) = first_missing(text).filter(|_| message.starts_with("missing field ")) {
        return (format!("{key} is missing"), example_line(key, text));
    }
    let written = text::line(text, line);
    if message.starts_with("duplicate key")
        && let Some(header) = written.trim().strip_prefix('[')
    {
        let table = header.split(']').next().unwrap_or_default().trim();
        let fix = if text::tables(text).filter(|it| *it == table).count() > 1 {
            format!("keep one [{table}], and move all its settings below it")
        } else {
            format!("remove [{table}], and write `{table}.` before each of its settings")
        };
        return (
            format!("an earlier line has settings of [{table}] too"),
            Some(fix),
        );
    }
    let Some((key, _)) = written.split_once(['=', ':']) else {
        return (message, None);
    };
    let key = text::full_key(text::table_at(text, line), key.trim());
    // The line alone is not valid TOML, or it has a number instead of a name.
    let may_lack_quotes =
        written.parse::<toml::Table>().is_err() || message.contains("expected a string");
    if may_lack_quotes && let Some(quoted) = quoted(written) {
        let fix = format!("write: {quoted}");
        return (format!("{key}: the value needs quotes"), Some(fix));
    }
    if let Some(rest) = message.strip_prefix("unknown variant ") {
        let words: Vec<&str> = rest.split('`').skip(1).step_by(2).collect();
        if let [wrong, known @ ..] = &words[..] {
            let known = known.join(", ");
            return (format!("{key}: `{wrong}` is not one of {known}"), None);
        }
    }
    (format!("{key}: {message}"), example_line(&key, text))
}

fn first_missing(text: &str) -> Option<&'static str> {
    let file = toml::Value::Table(text.parse().ok()?);
    let value = |key: &str| key.split('.').try_fold(&file, |at, part| at.get(part));
    NEEDED.into_iter().find(|key| value(key).is_none())
}

/// How to correct a misplaced key, if exactly one table has it. The advice keeps to the notation of the file.
fn place_of(key: &str, text: &str) -> Option<String> {
    const AT_THE_TOP: &str = "move the line above the first [table]";
    let mut tables: Vec<&str> = Vec::new();
    for (known, _) in EXAMPLES {
        let (table, name) = known.split_once('.').unwrap_or(("", known));
        // A line such as `smtp.name = …` below a table is read as the key `smtp` of that table.
        if table == key && text::has_table(text, table) {
            return Some(format!("move the line below [{table}], without `{table}.`"));
        } else if table == key {
            return Some(AT_THE_TOP.to_owned());
        }
        tables.extend((name == key).then_some(table));
    }
    match tables[..] {
        [""] => Some(AT_THE_TOP.to_owned()),
        [table] if text::has_table(text, table) => Some(format!("move the line below [{table}]")),
        [table] => Some(format!("write `{table}.{key}`, above any [table]")),
        _ => None,
    }
}

fn example_line(key: &str, text: &str) -> Option<String> {
    let (_, value) = EXAMPLES.iter().find(|(known, _)| *known == key)?;
    let name = match key.split_once('.') {
        Some((table, name)) if text::has_table(text, table) => name,
        _ => key,
    };
    Some(format!("such as: {name} = {value}"))
}

/// The line with its value in quotes, if that makes it valid.
fn quoted(line: &str) -> Option<String> {
    let (key, value) = line.split_once(['=', ':'])?;
    let value = value.split(" #").next().unwrap_or_default();
    let value = value.trim().trim_matches(['"', '\'']);
    let quoted = format!("{} = \"{value}\"", key.trim());
    let is_good = !value.is_empty() && !value.starts_with(['[', '{']);
    (is_good && quoted.parse::<toml::Table>().is_ok()).then_some(quoted)
}

/// Reads serde's "unknown field `a`, expected one of `b`, `c`", also with "expected `b`" and "expected `b` or `c`".
/// Only this message has the list of the valid keys.
pub(super) fn unknown_key(message: &str) -> Option<(&str, Vec<&str>)> {
    let rest = message.strip_prefix("unknown field ")?;
    let mut quoted = rest.split('`').skip(1).step_by(2);
    Some((quoted.next()?, quoted.collect()))
}

/// The key that is most similar to `word`, if it is similar enough for a typing error.
pub fn nearest<'a>(word: &str, keys: &[&'a str]) -> Option<&'a str> {
    keys.iter()
        .map(|key| (strsim::osa_distance(word, key), *key))
        .filter(|(distance, key)| *distance <= 2.max(key.len() / 3))
        .min()
        .map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_in_the_wrong_place_is_sent_to_the_right_one() {
        let reported = |text: &str| {
            let read = crate::Config::parse(text, std::path::Path::new("f"));
            read.unwrap_err().to_string()
        };
        for (text, fix) in [
            (
                "[metrics]\nwan_profile = \"lan\"",
                "line 2: unknown key `wan_profile`; move the line above the first",
            ),
            ("tls_key = \"k\"", "write `smtp.tls_key`"),
            (
                "tls_key = \"k\"\n[smtp]\nname = \"mx\"",
                "move the line below [smtp]",
            ),
            (
                "[metrics]\nsmtp.name = \"mx\"",
                "move the line above the first [table]",
            ),
            (
                "[metrics]\nsmtp.name = \"mx\"\n[smtp]",
                "below [smtp], without `smtp.`",
            ),
            ("[smtp]\n[smtp]", "keep one [smtp]"),
            (
                "smtp.listen = []\ndata_dir = \"d\"\nname = \"n\"",
                "smtp.name is missing; such as: smtp.name = ",
            ),
            (
                "smtp.name = \"mx\"\n[smtp]\nlisten = []",
                "line 2: an earlier line has settings of [smtp] too; remove [smtp]",
            ),
        ] {
            assert!(reported(text).contains(fix), "{}", reported(text));
        }
    }

    #[test]
    fn a_value_without_quotes_is_written_with_them() {
        for (line, fixed) in [
            ("name = fra1", r#"name = "fra1""#),
            ("name: fra1", r#"name = "fra1""#),
            ("name = 'fra1", r#"name = "fra1""#),
            ("listen = 0.0.0.0:25   # all", r#"listen = "0.0.0.0:25""#),
        ] {
            assert_eq!(quoted(line).as_deref(), Some(fixed), "{line}");
        }
        assert_eq!(quoted("listen = [0.0.0.0:25"), None);
        assert_eq!(quoted("name ="), None);
    }
}
