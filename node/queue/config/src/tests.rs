//! Whole files, good and bad.

use super::mistakes::{EXAMPLES, unknown_key};
use super::reload::{Flat, flat};
use super::*;

const LEAST: &str = r#"
data_dir = "n1"
name = "fra1"
region = "eu"

[smtp]
name = "mx1.holdfast.example"

[cluster]
listen = "0.0.0.0:7400"
address = "fra1.holdfast.example:7400"
"#;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("/etc/holdfast/holdfast.toml"))
}

fn error(text: &str) -> String {
    parse(text).unwrap_err().to_string()
}

#[test]
fn the_least_file_has_defaults_for_all_else() {
    let config = parse(LEAST).unwrap();
    assert_eq!(config.data_dir, Path::new("/etc/holdfast/n1"));
    assert_eq!(
        config.admin_socket(),
        Path::new("/etc/holdfast/n1/admin.sock")
    );
    assert_eq!(config.wan_profile, WanProfile::Global);
    assert_eq!(config.limits, Limits::default());
    assert_eq!(
        *config.smtp.listen,
        ["0.0.0.0:25", "[::]:25"].map(|it| it.parse().unwrap())
    );
    assert!(config.metrics.listen.is_empty());
}

#[test]
fn a_name_in_u_labels_is_told_in_a_labels() {
    let text = LEAST.replace("\"mx1.holdfast.example\"", "\"MX1.Grün.example\"");
    let more = "public_address = \"mx1.grün.example:25\"\npostmaster = \"ops@grün.example\"\n";
    let config = parse(&text.replace("[smtp]\n", &format!("[smtp]\n{more}"))).unwrap();
    assert_eq!(config.smtp.name, "mx1.xn--grn-ioa.example");
    let address = config.smtp.public_address.as_deref();
    assert_eq!(address, Some("mx1.xn--grn-ioa.example:25"));
    let postmaster = config.smtp.postmaster.as_deref();
    assert_eq!(postmaster, Some("ops@xn--grn-ioa.example"));
}

#[test]
fn an_absolute_path_stays_and_a_relative_one_is_beside_the_file() {
    let config = parse(&format!(
        "{}\n[admin]\nsocket = \"run/a.sock\"",
        LEAST.replace("\"n1\"", "\"/var/lib/holdfast\"")
    ))
    .unwrap();
    assert_eq!(config.data_dir, Path::new("/var/lib/holdfast"));
    assert_eq!(config.admin_socket(), Path::new("/etc/holdfast/run/a.sock"));
}

#[test]
fn an_unknown_key_is_named_with_its_line_and_the_nearest_valid_one() {
    assert_eq!(
        error(&format!("{LEAST}\n[limits]\nconections_max = 3\n")),
        "/etc/holdfast/holdfast.toml, line 14: unknown key `conections_max`; did you mean `connections_max`?"
    );
    assert_eq!(
        error(&LEAST.replace("region =", "regoin =")),
        "/etc/holdfast/holdfast.toml, line 4: unknown key `regoin`; did you mean `region`?"
    );
    assert_eq!(
        error(&format!("{LEAST}\n[admin]\npath = \"x\"\n")),
        "/etc/holdfast/holdfast.toml, line 14: unknown key `path`; valid here: socket, listen"
    );
    assert_eq!(
        error(&format!("{LEAST}\n[metric]\n")),
        "/etc/holdfast/holdfast.toml, line 13: unknown key `metric`; did you mean `metrics`?"
    );
}

#[test]
fn every_fault_names_its_key_and_line() {
    let cases = [
        (
            "name = \"fra1\"",
            "name = \"Fra 1\"",
            "line 3: name: `Fra 1` is not a name",
        ),
        (
            "name = \"fra1\"",
            "name = \"17\"",
            "line 3: name: `17` is not a name",
        ),
        (
            "mx1.holdfast.example",
            "[192.0.2.1]",
            "line 7: smtp.name: `[192.0.2.1]` is not a host name",
        ),
        (
            "fra1.holdfast.example:7400",
            "fra 1:7400",
            "line 11: cluster.address: `fra 1:7400` is not host:port",
        ),
        (
            "fra1.holdfast.example:7400",
            "192.0.2.1:0",
            "line 11: cluster.address",
        ),
        (
            "address = \"fra1.holdfast.example:7400\"",
            "",
            "line 9: cluster.address is missing; such as: address = \"fra1.holdfast.example:7400\"",
        ),
        (
            "[cluster]",
            "tls_cert = \"a.pem\"\n[cluster]",
            "line 9: smtp.tls_cert: needs smtp.tls_key beside it",
        ),
        (
            "[cluster]",
            "postmaster = \"root\"\n[cluster]",
            "line 9: smtp.postmaster: `root` is not an address with a domain",
        ),
        (
            "[cluster]",
            "listen = []\n[cluster]",
            "line 9: smtp.listen: at least one address",
        ),
        (
            "data_dir =",
            "wan_profile = \"moon\"\ndata_dir =",
            "line 2: wan_profile: `moon` is not one of lan, regional, global",
        ),
        (
            "name = \"fra1\"",
            "name = fra1",
            "line 3: name: the value needs quotes; write: name = \"fra1\"",
        ),
        (
            "region = \"eu\"",
            "region = 7",
            "line 4: region: the value needs quotes; write: region = \"7\"",
        ),
        (
            "[cluster]",
            "[dns]\nservers = [\"quad9\"]\n[cluster]",
            "line 10: dns.servers: `quad9` is not an IP address; such as: servers = [",
        ),
        (
            "[cluster]",
            "[limits]\nconnections_max = \"many\"\n[cluster]",
            "line 10: limits.connections_max: `many` is not a number; such as: connections_max = 1000",
        ),
        (
            "[cluster]",
            "[filters]\nrspamd = \"https://a.example\"\n[cluster]",
            "line 10: filters.rspamd: `https://a.example",
        ),
        (
            "[cluster]",
            "[filters]\nblocklists = [\"zen example\"]\n[cluster]",
            "line 10: filters.blocklists: entry 1 is not a host name",
        ),
        (
            "[cluster]",
            "[filters]\nrspamd_seconds_max = 0\n[cluster]",
            "line 10: filters.rspamd_seconds_max: 0 is not between 1 and 30",
        ),
        (
            "[cluster]",
            "proxies = [\"10.0.0.7/24\"]\n[cluster]",
            "line 9: smtp.proxies: `10.0.0.7/24` is not a network",
        ),
        (
            "[cluster]",
            "[courier]\nrelay_via = \"a.example\"\nrelay_user = \"u\"\n[cluster]",
            "line 11: courier.relay_user: needs courier.relay_password_file beside it",
        ),
        (
            "\"n1\"",
            "\"~nobody/n1\"",
            "line 2: data_dir: `~nobody/n1` is in the home of a user",
        ),
        (
            "[cluster]",
            "[limits]\nmessage_bytes_max = 10\n[cluster]",
            "line 10: limits.message_bytes_max: 10 is not between",
        ),
    ];
    for (old, new, expected) in cases {
        assert!(LEAST.contains(old));
        let text = error(&LEAST.replace(old, new));
        assert!(text.contains(expected), "{text}\nlacks {expected}");
    }
    let deep = "d/".repeat(60);
    let text = error(&LEAST.replace("\"n1\"", &format!("\"{deep}\"")));
    assert!(
        text.contains("line 2: data_dir: the admin socket would be"),
        "{text}"
    );
}

#[test]
fn a_node_that_does_not_know_where_senders_come_to_is_warned() {
    for (listen, warned) in [
        ("0.0.0.0:25", false),
        ("[::]:25", false),
        ("192.0.2.1:25", false),
        ("127.0.0.1:2525", false),
        ("10.0.0.1:25", true),
        ("[fd00::1]:25", true),
        ("0.0.0.0:2525", true),
        ("192.0.2.1:2525", true),
    ] {
        let with = |more: &str| {
            let postmaster = "postmaster = \"ops@example.org\"";
            let lines = format!("[smtp]\nlisten = [\"{listen}\"]\n{postmaster}\n{more}");
            parse(&LEAST.replace("[smtp]", &lines)).unwrap().warnings()
        };
        assert_eq!(!with("").is_empty(), warned, "{listen}");
        let warnings = with("public_address = \"mx1.holdfast.example:25\"");
        assert_eq!(warnings, [""; 0], "{listen}");
    }
    assert_eq!(parse(LEAST).unwrap().warnings(), [""; 0]);
}

#[test]
fn a_missing_password_and_a_network_of_all_clients_are_warned_of() {
    let relay = "[courier]\nrelay_via = \"a.example\"\nrelay_user = \"a\"\nrelay_password_file = \"/nonexistent\"";
    let text = LEAST.replace("[smtp]", "[smtp]\nproxies = \"::/0\"") + relay;
    let warnings = parse(&text).unwrap().warnings();
    assert!(
        warnings[0].starts_with("smtp.proxies has ::/0"),
        "{warnings:?}"
    );
    assert!(
        warnings[1].contains("/nonexistent has no password"),
        "{warnings:?}"
    );
}

#[test]
fn the_issuer_of_the_console_needs_https_and_all_its_keys() {
    let keys = "issuer = 'https://i.example/staff'\nurl = 'https://c.example:8444'\nclient_id = 'c'\nclient_secret_file = '/nonexistent'\n";
    let with = |keys: &str| parse(&format!("{LEAST}[console]\n{keys}"));
    assert!(with(keys).unwrap().warnings()[0].contains("/nonexistent has no secret"));
    for (old, new, why) in [
        ("https://i", "http://i", "console.issuer: must be a URL"),
        (":8444", "/path", "console.url: must be an https URL"),
        ("client_id", "#", "needs console.client_id"),
        ("issuer", "#", "needs console.issuer"),
    ] {
        let error = with(&keys.replace(old, new)).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_file_that_is_not_there_says_so() {
    let text = Config::read(Path::new("/nonexistent/holdfast.toml"))
        .unwrap_err()
        .to_string();
    assert!(
        text.starts_with("/nonexistent/holdfast.toml: the file cannot be read"),
        "{text}"
    );
}

#[test]
fn a_reload_tells_what_takes_effect_now_from_what_needs_a_restart() {
    let old = parse(LEAST).unwrap();
    let new = parse(&format!(
        "{}\n[limits]\nconnections_max = 7000\n[metrics]\nlisten = \"127.0.0.1:9100\"\n[log]\nlevel = \"debug\"",
        LEAST.replace("\"eu\"", "\"us\"")
    ))
    .unwrap();
    assert_eq!(difference(&old, &old), []);
    let changes: Vec<String> = difference(&old, &new)
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        changes,
        [
            "limits.connections_max: 1000 -> 7000",
            "log.level: \"info\" -> \"debug\"",
            "metrics.listen: (unset) -> \"127.0.0.1:9100\" (only after a restart)",
            "region: \"eu\" -> \"us\" (only after a restart)",
        ]
    );
}

#[test]
fn the_manual_says_which_changes_need_no_restart() {
    let old = parse(LEAST).unwrap();
    let other = r#"
            data_dir = "n2"
            name = "nyc1"
            region = "us"
            wan_profile = "lan"
            smtp = { listen = ["127.0.0.1:26"], name = "mx2.holdfast.example", public_address = "a.example:25", proxies = "10.0.0.0/24", postmaster = "a@b.example", tls_cert = "a", tls_key = "b" }
            cluster = { listen = "127.0.0.1:7401", address = "b.example:7401" }
            admin = { socket = "s", listen = "127.0.0.1:8444" }
            console = { listen = "127.0.0.1:8445", url = "https://c.example", issuer = "https://i.example", client_id = "c", client_secret_file = "s" }
            history = { keep = "7d" }
            metrics = { listen = "127.0.0.1:9100" }
            finger = { listen = "127.0.0.1:7979" }
            portal = { listen = "127.0.0.1:8443", password_reset = false }
            atrn = { listen = "127.0.0.1:3660" }
            submission = { listen = "127.0.0.1:5870", listen_tls = "127.0.0.1:4650" }
            acme = { listen = "127.0.0.1:8080" }
            dns = { servers = ["127.0.0.1:53"] }
            limits = { connections_max = 7, connections_per_client_max = 6, message_bytes_max = 70000, disk_free_min_bytes = 5 }
            courier = { connections_max = 3, mailbox_per_minute = 5, relay_via = "c.example:25", relay_tls = "Required", relay_user = "u", relay_password_file = "r" }
            filters = { rspamd = "127.0.0.1", rspamd_password_file = "p", rspamd_seconds_max = 3, blocklists = ["d.example"] }
            log = { format = "json", level = "trace", addresses = true }
        "#;
    let new = parse(other).unwrap();
    let all = difference(&old, &new);
    assert_eq!(
        all.len(),
        flat(&new).len(),
        "the other file changes every key"
    );
    let page = manual();
    for change in all {
        let row = format!("| `{}` | ", change.key);
        let row = page.lines().find(|line| line.starts_with(&row)).unwrap();
        assert_eq!(row.contains("*At once.*"), !change.needs_restart, "{row}");
    }
}

#[test]
fn only_a_sandbox_on_loopback_has_links_that_sign_in() {
    let key = "sandbox_key = \"0123456789abcdef\"";
    let clock = "sandbox_clock = \"clock\"";
    let node = "data_dir = \"d\"\nname = \"n\"\nregion = \"r\"\nsmtp.name = \"mx.example\"\ncluster.address = \"n.example:7400\"";
    let local = "smtp.listen = \"127.0.0.1:2525\"";
    let with =
        |lines: &[&str]| parse(&[lines, &[node]].concat().join("\n")).map_err(|it| it.to_string());
    with(&[key, clock, local, "portal.listen = \"[::1]:8443\""]).unwrap();
    for wrong in [
        &[key, local][..],
        &[key, clock],
        &[key, clock, local, "portal.listen = \"0.0.0.0:8443\""],
        &[key, clock, local, "console.listen = \"10.0.0.5:8444\""],
        &["sandbox_key = \"short\"", clock, local],
    ] {
        assert!(
            with(wrong).unwrap_err().contains("sandbox_key"),
            "{wrong:?}"
        );
    }
}

/// A node in production that behaved like an older version would prevent every upgrade.
#[test]
fn only_a_sandbox_behaves_as_an_older_version() {
    let with = |lines: &str| parse(&LEAST.replace("data_dir =", &format!("{lines}\ndata_dir =")));
    let previous = holdfast_ledger::level::PREVIOUS;
    let alone = with(&format!("sandbox_level = {previous}"));
    let alone = alone.unwrap_err().to_string();
    assert!(alone.contains("sandbox_level"), "{alone}");
    let at = |level| {
        with(&format!(
            "sandbox_clock = \"clock\"\nsandbox_level = {level}"
        ))
    };
    assert_eq!(at(previous).unwrap().sandbox_level, Some(previous));
    assert!(at(previous - 1).is_err() && at(99).is_err());
    assert!(with("sandbox_snapshot_every = 50").is_err());
    assert!(with("sandbox_certificate_life_seconds = 50").is_err());
    let often = with("sandbox_clock = \"clock\"\nsandbox_snapshot_every = 50").unwrap();
    assert_eq!(often.sandbox_snapshot_every, Some(50));
}

#[test]
fn usual_notations_mean_what_they_say() {
    let text = r#"
            data_dir = "~/holdfast"
            name = "FRA1"
            region = "EU"
            wan_profile = "LAN"
            smtp = { name = "mx1.holdfast.example", listen = "0.0.0.0", public_address = "mx1.holdfast.example" }
            cluster = { address = "fra1.holdfast.example" }
            dns = { servers = "9.9.9.9" }
            limits = { connections_max = "500", message_bytes_max = "50 MB", disk_free_min_bytes = "1.5GB" }
            traces = { collector = "http://otel.example/" }
            filters = { rspamd = "http://127.0.0.1/" }
            log = { level = "Warning" }
        "#;
    let config = parse(text).unwrap();
    let home = std::env::var_os("HOME").unwrap();
    assert_eq!(config.data_dir, Path::new(&home).join("holdfast"));
    let settings = flat(&config);
    for (key, value) in [
        ("name", "\"fra1\""),
        ("region", "\"eu\""),
        ("wan_profile", "\"lan\""),
        ("smtp.listen", "\"0.0.0.0:25\""),
        ("smtp.public_address", "\"mx1.holdfast.example:25\""),
        ("cluster.address", "\"fra1.holdfast.example:7400\""),
        ("cluster.listen", "[\"0.0.0.0:7400\", \"[::]:7400\"]"),
        ("dns.servers", "[\"9.9.9.9:53\"]"),
        ("limits.connections_max", "500"),
        ("limits.message_bytes_max", "50000000"),
        ("limits.disk_free_min_bytes", "1500000000"),
        ("traces.collector", "\"otel.example:4317\""),
        ("filters.rspamd", "\"127.0.0.1:11333\""),
        ("log.level", "\"warn\""),
    ] {
        assert_eq!(settings[key], value, "{key}");
    }
}

/// All keys that the TOML reader accepts.
fn keys() -> Vec<String> {
    const NONE: &str = "nothing_of_that_name = 1";
    let known = |text: &str| -> Vec<String> {
        let error = toml::from_str::<Config>(text).unwrap_err();
        let (_, known) = unknown_key(error.message()).unwrap();
        known.into_iter().map(str::to_owned).collect()
    };
    let mut keys = Vec::new();
    for key in known(&format!("{NONE}\n{LEAST}")) {
        let header = format!("[{key}]");
        let text = if LEAST.contains(&header) {
            LEAST.replace(&header, &format!("{header}\n{NONE}"))
        } else {
            format!("{LEAST}\n{header}\n{NONE}")
        };
        let is_table = toml::from_str::<Config>(&text)
            .is_err_and(|error| unknown_key(error.message()).is_some());
        if is_table {
            keys.extend(
                known(&text)
                    .into_iter()
                    .map(|inner| format!("{key}.{inner}")),
            )
        } else {
            keys.push(key)
        }
    }
    keys.retain(|key| !key.starts_with("sandbox_"));
    keys.sort_unstable();
    keys
}

#[test]
fn every_setting_has_an_example_that_is_good() {
    let mut known: Vec<&str> = EXAMPLES.iter().map(|(key, _)| *key).collect();
    known.sort_unstable();
    assert_eq!(known, keys());
    let lines = EXAMPLES.iter();
    let text: String = lines
        .map(|(key, value)| format!("{key} = {value}\n"))
        .collect();
    let config = parse(&text).unwrap();
    assert_eq!(flat(&config).into_keys().collect::<Vec<_>>(), keys());
}

/// The page with a table row for each setting: its key, its default, and what it does.
fn manual() -> String {
    let page =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../ops/manual/reference/settings.md");
    std::fs::read_to_string(page).unwrap()
}

#[test]
fn the_manual_has_every_setting_with_its_default() {
    let page = manual();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    let rows = rows.filter_map(|row| row.split_once("` | "));
    let documented: Flat = rows
        .map(|(key, rest)| {
            let default = rest.split(" | ").next().unwrap_or_default();
            (key.to_owned(), default.trim_matches('`').to_owned())
        })
        .collect();
    assert_eq!(documented.keys().cloned().collect::<Vec<_>>(), keys());
    let least = LEAST.replace("listen = \"0.0.0.0:7400\"\n", "");
    let least = least.replace("region = \"eu\"\n", "");
    let defaults = flat(&parse(&least).unwrap());
    for (key, written) in &documented {
        let default = match defaults.get(key) {
            _ if mistakes::NEEDED.contains(&key.as_str()) => "needed",
            Some(default) if default != "[]" => default,
            _ => "none",
        };
        assert_eq!(written, default, "{key}");
    }
}

#[test]
fn a_config_written_out_reads_back_the_same() {
    for more in ["", "[portal]\nlisten = [\"0.0.0.0:443\", \"[::]:443\"]"] {
        let config = parse(&format!("{LEAST}{more}")).unwrap();
        assert_eq!(parse(&toml::to_string(&config).unwrap()), Ok(config));
    }
}

#[test]
fn history_is_kept_for_a_day_or_more() {
    let with = |value: &str| parse(&format!("{LEAST}[history]\nkeep = {value}\n"));
    for (typed, kept) in [("1d", "1d"), ("2 weeks", "14d"), ("1d12h", "36h")] {
        let config = with(&format!("{typed:?}")).unwrap();
        assert_eq!(flat(&config)["history.keep"], format!("{kept:?}"));
    }
    for (wrong, why) in [
        ("\"23h\"", "must be a day or more"),
        ("\"1 year\"", "write days"),
        ("\"soon\"", "is not a time"),
        ("30", "\"30d\""),
    ] {
        let error = with(wrong).unwrap_err().to_string();
        assert!(
            error.contains("history.keep") && error.contains(why),
            "{error}"
        );
    }
}

#[test]
fn everything_listens_on_one_address_or_several() {
    let sections = [
        ("admin", "listen"),
        ("metrics", "listen"),
        ("finger", "listen"),
        ("portal", "listen"),
        ("console", "listen"),
        ("atrn", "listen"),
        ("submission", "listen"),
        ("submission", "listen_tls"),
        ("acme", "listen"),
    ];
    for (section, key) in sections {
        let with = |value: &str| parse(&format!("{LEAST}[{section}]\n{key} = {value}\n"));
        let one = flat(&with("\"[::]:7\"").unwrap());
        let list = flat(&with("[\"[::]:7\"]").unwrap());
        let key = format!("{section}.{key}");
        assert_eq!(one[&key], "\"[::]:7\"");
        assert_eq!(one, list, "{key}");
        let both = flat(&with("[\"0.0.0.0:7\", \"[::]:7\"]").unwrap());
        assert_eq!(both[&key], "[\"0.0.0.0:7\", \"[::]:7\"]");
        assert!(!flat(&with("[]").unwrap()).contains_key(&key));
        let known = flat(&with("\"0.0.0.0\"").unwrap());
        assert!(known[&key].starts_with("\"0.0.0.0:"), "{key}");
        for wrong in ["\"mx1\"", "[\"mx1\"]"] {
            let why = with(wrong).unwrap_err().to_string();
            let expected = format!("line 13: {key}: `mx1` is not an IP address; such as: ");
            assert!(why.contains(&expected), "{why}");
        }
    }
    let smtp = LEAST.replace("[smtp]\n", "[smtp]\nlisten = \"[::]:25\"\n");
    assert_eq!(
        *parse(&smtp).unwrap().smtp.listen,
        ["[::]:25".parse().unwrap()]
    );
}
