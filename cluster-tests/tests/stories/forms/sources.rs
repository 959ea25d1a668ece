//! Finds the POST routes and the buttons in the portal's sources that the walk has not used.

use std::fs;
use std::path::{Path, PathBuf};

use super::page::{Submission, label_of};

const PORTAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/interfaces/portal");

/// A file's path below its folder of the portal, and its text.
type Source = (String, String);

/// Each route as `FILE PATH`, and each button as `TEMPLATE VERB`.
pub(super) fn not_sent(in_portal: &[Submission], in_console: &[Submission]) -> Vec<String> {
    let sent = |file: &str| {
        if file.contains("console") {
            in_console
        } else {
            in_portal
        }
    };
    let mut missing = Vec::new();
    let code = sources("src");
    for (file, text) in &code {
        if file.starts_with("api/") || file.starts_with("web/") {
            continue;
        }
        for (path, rest) in text
            .split(".route(")
            .skip(1)
            .filter_map(|it| it.split_once(','))
        {
            if !rest.trim_start().starts_with("post(") {
                continue;
            }
            let path = literal(path.trim(), file, &code);
            if !sent(file).iter().any(|form| ends_like(form.path(), &path)) {
                missing.push(format!("{file} {path}"));
            }
        }
    }
    for (file, text) in &sources("templates") {
        for rest in text.split("name=\"do\" value=\"").skip(1) {
            let (verb, rest) = rest.split_once('"').expect("a value");
            let label = label_of(rest.split_once('>').expect("a tag").1);
            let is_it = |form: &Submission| form.verb() == verb && form.label.starts_with(&label);
            if !verb.contains('{') && !sent(file).iter().any(is_it) {
                missing.push(format!("{file} {verb}"));
            }
        }
    }
    missing.sort();
    missing.dedup();
    missing
}

/// The path of a route, which is a literal or a constant of a file near `file`.
fn literal(expression: &str, file: &str, code: &[Source]) -> String {
    if expression.starts_with('"') {
        return expression.trim_matches('"').to_owned();
    }
    let (module, name) = expression.rsplit_once("::").unwrap_or(("", expression));
    let site = file.split('/').next().unwrap_or_default();
    let mut files = Vec::from_iter(
        code.iter()
            .filter(|(it, _)| it.ends_with(&format!("{module}.rs"))),
    );
    files.sort_by_key(|(it, _)| !it.starts_with(site));
    let definition = format!("const {name}: &str = \"");
    let value = files
        .iter()
        .find_map(|(_, text)| text.split_once(&definition)?.1.split('"').next());
    value
        .unwrap_or_else(|| panic!("{file}: no constant {expression}"))
        .to_owned()
}

/// Routes are nested, so a route's path is the end of a URL's.
fn ends_like(url: &str, route: &str) -> bool {
    let mut steps = url.rsplit('/');
    let mut wanted = route.rsplit('/').filter(|it| !it.is_empty());
    wanted.all(|wanted| {
        steps
            .next()
            .is_some_and(|it| it == wanted || wanted.starts_with('{'))
    })
}

fn sources(folder: &str) -> Vec<Source> {
    let root = Path::new(PORTAL).join(folder);
    let read = |path: PathBuf| {
        let name = path
            .strip_prefix(&root)
            .expect("a path")
            .display()
            .to_string();
        (name, fs::read_to_string(&path).expect("a text"))
    };
    files_below(&root).into_iter().map(read).collect()
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|it| files_below(&it.expect("an entry").path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}
