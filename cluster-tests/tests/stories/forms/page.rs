//! Reads the forms of a page as a browser does. Our pages quote and escape each attribute.

use holdfast_cluster_tests::story::unescaped;

/// One way to send a form: the form with one of its buttons.
#[derive(Clone, Debug)]
pub(super) struct Submission {
    /// The URL of the page that has the form.
    pub(super) page: String,
    pub(super) action: String,
    pub(super) label: String,
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) is_typed: bool,
}

impl Submission {
    pub(super) fn path(&self) -> &str {
        self.action.split('?').next().unwrap_or_default()
    }

    pub(super) fn verb(&self) -> &str {
        let verb = self.fields.iter().find(|it| it.name == "do");
        verb.map_or("", |it| &it.value)
    }

    /// The same for the forms of all rows of a list, and for each visit to a page.
    pub(super) fn name(&self) -> String {
        let label = self.label.replace(|it: char| it.is_ascii_digit(), "");
        format!("{} {} ({label})", self.path(), self.verb())
    }
}

pub(super) fn submissions(page: &str, html: &str) -> Vec<Submission> {
    let mut all = Vec::new();
    for rest in html.split("<form").skip(1) {
        let form = rest.split("</form>").next().unwrap_or_default();
        let (tag, content) = form.split_once('>').expect("a tag");
        if attribute(tag, "method").as_deref() != Some("post") {
            continue;
        }
        let action = attribute(tag, "action").unwrap_or_else(|| page.to_owned());
        for (tag, label) in elements(content, "button") {
            if attribute(tag, "type").as_deref() == Some("button") || tag.contains(" disabled") {
                continue;
            }
            let mut fields = fields(content);
            fields.extend(field(tag, attribute(tag, "value"), false));
            all.push(Submission {
                page: page.to_owned(),
                action: attribute(tag, "formaction").unwrap_or_else(|| action.clone()),
                label: label_of(label),
                fields,
            });
        }
    }
    all
}

/// The text at the beginning of an element.
pub(super) fn label_of(content: &str) -> String {
    let text = content.split(['<', '{']).next().unwrap_or_default();
    unescaped(&Vec::from_iter(text.split_whitespace()).join(" "))
}

/// What the form sends if the user only ticks the rows of its list.
fn fields(form: &str) -> Vec<Field> {
    let mut fields = Vec::new();
    for (tag, _) in elements(form, "input") {
        let value = attribute(tag, "value");
        let is_ticked = tag.contains(" checked") || tag.contains("name=\"id\"");
        fields.extend(match attribute(tag, "type").as_deref() {
            Some("checkbox" | "radio") if !is_ticked => None,
            Some("file") => None,
            Some("checkbox" | "radio" | "hidden" | "password") => field(tag, value, false),
            _ => field(tag, value, true),
        });
    }
    for (tag, rest) in elements(form, "textarea") {
        fields.extend(field(tag, rest.split('<').next().map(unescaped), true));
    }
    for (tag, rest) in elements(form, "select") {
        let options = || elements(rest.split("</select>").next().unwrap_or_default(), "option");
        let chosen = options().find(|(tag, _)| tag.contains(" selected"));
        let (option, text) = chosen.or_else(|| options().next()).expect("an option");
        let value = attribute(option, "value").or_else(|| Some(label_of(text)));
        fields.extend(field(tag, value, false));
    }
    fields
}

fn field(tag: &str, value: Option<String>, is_typed: bool) -> Option<Field> {
    Some(Field {
        name: attribute(tag, "name")?,
        value: value.unwrap_or_default(),
        is_typed,
    })
}

/// The attributes of each element with this name, and all that follows its start tag.
fn elements<'a>(html: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let tags = html.match_indices('<').map(|(at, _)| &html[at + 1..]);
    tags.filter_map(move |rest| rest.strip_prefix(name)?.split_once('>'))
}

fn attribute(tag: &str, name: &str) -> Option<String> {
    let (_, rest) = tag.split_once(&format!(" {name}=\""))?;
    rest.split('"').next().map(unescaped)
}
