//! Sanitizes CSS: rebuilds it from its tokens, with only allowed properties and functions. So no URL is left.
//!
//! A background keeps its colour when its picture is removed. Otherwise white text could stand on white.

use cssparser::{ParseError, Parser, ToCss, Token};

/// Each also stands for the properties that begin with it and a hyphen.
#[rustfmt::skip]
const PROPERTIES: &[&str] = &[
    "align", "background", "border", "box", "caption-side", "clear", "color", "direction", "display", "empty-cells",
    "flex", "float", "font", "gap", "height", "justify", "letter-spacing", "line-height", "list-style", "margin",
    "max", "min", "object-fit", "opacity", "overflow", "padding", "table-layout", "text", "vertical-align",
    "visibility", "white-space", "width", "word",
];

#[rustfmt::skip]
const FUNCTIONS: &[&str] = &[
    "rgb", "rgba", "hsl", "hsla", "calc", "min", "max", "linear-gradient", "not", "nth-child", "nth-of-type",
];

/// The deepest nesting of brackets and of `@media`.
const DEPTH_MAX: usize = 4;

/// Cleans the value of a `style` attribute.
pub(super) fn declarations(css: &str) -> String {
    declarations_in(&mut Parser::new(css))
}

/// Cleans the content of a `style` element. The result has no `<`, so it cannot end that element.
pub(super) fn sheet(css: &str) -> String {
    rules_in(&mut Parser::new(css), 0)
}

fn rules_in(parser: &mut Parser<'_>, depth: usize) -> String {
    let mut rules = String::new();
    loop {
        let (head, end) = run(parser, 0);
        let head = head.as_deref().map_or("", str::trim);
        // The page has no dark mode.
        let is_query = |it: &str| !it.contains('@') && !it.contains("prefers-color-scheme");
        let is_media = head.strip_prefix("@media ").is_some_and(is_query);
        let block = match end {
            End::Input => return rules,
            End::Block if is_media && depth < DEPTH_MAX => {
                inside(parser, |it| rules_in(it, depth + 1))
            }
            End::Block if !head.is_empty() && !head.contains('@') => {
                inside(parser, declarations_in)
            }
            _ => None,
        };
        if let Some(block) = block.filter(|it| !it.is_empty()) {
            // The message's own body has become a `div`.
            let head = String::from_iter(head.split_inclusive([' ', ',', '>']).map(|selector| {
                match selector.strip_prefix("body") {
                    Some(rest) if rest.starts_with(['.', '#', '[']) => format!("div{rest}"),
                    _ => selector.to_owned(),
                }
            }));
            rules.extend([&head, "{", &block, "}"]);
        }
    }
}

fn declarations_in(parser: &mut Parser<'_>) -> String {
    let mut kept = String::new();
    loop {
        let (text, end) = run(parser, 0);
        if let Some(text) = text.filter(|it| end != End::Block && is_wanted(it)) {
            kept.extend([text.trim_start(), ";"]);
        }
        if end == End::Input {
            return kept;
        }
    }
}

fn is_wanted(declaration: &str) -> bool {
    let name = declaration.split_once(':').unwrap_or_default().0;
    let name = name.trim().to_ascii_lowercase();
    let mut rests = PROPERTIES.iter().filter_map(|it| name.strip_prefix(it));
    rests.any(|rest| rest.is_empty() || rest.starts_with('-')) && !declaration.contains('@')
}

#[derive(PartialEq, Eq)]
enum End {
    Semicolon,
    Block,
    Input,
}

/// The text up to the next semicolon or block. `None`: something in it is not allowed.
fn run(parser: &mut Parser<'_>, depth: usize) -> (Option<String>, End) {
    let mut text = Some(String::new());
    let end = loop {
        match parser.next_including_whitespace_and_comments().cloned() {
            Err(_) => break End::Input,
            Ok(Token::Semicolon) => break End::Semicolon,
            Ok(Token::CurlyBracketBlock) => break End::Block,
            Ok(token) => {
                text = text.and_then(|text| Some(text + &*written(&token, parser, depth)?))
            }
        }
    };
    (text.filter(|it| !it.contains(['<', '\\'])), end)
}

fn written(token: &Token<'_>, parser: &mut Parser<'_>, depth: usize) -> Option<String> {
    let closing = match token {
        // Without a blank, the neighbours of a comment could join to `url(`.
        Token::WhiteSpace(_) | Token::Comment(_) | Token::CDO | Token::CDC => {
            return Some(" ".into());
        }
        Token::Function(name) if FUNCTIONS.iter().any(|it| it.eq_ignore_ascii_case(name)) => ")",
        Token::ParenthesisBlock => ")",
        Token::SquareBracketBlock => "]",
        Token::UnquotedUrl(_) => return Some(" none ".into()),
        Token::Function(name) if name.eq_ignore_ascii_case("url") => return Some(" none ".into()),
        // No variable is set, so its fallback counts.
        Token::Function(name) if name.eq_ignore_ascii_case("var") => {
            let (inner, _) = inside(parser, |it| (depth < DEPTH_MAX).then(|| run(it, depth + 1)))??;
            return Some(format!(" {} ", inner?.split_once(',')?.1.trim()));
        }
        Token::Function(_) => return None,
        _ if token.is_parse_error() => return None,
        _ => return Some(token.to_css_string()),
    };
    match inside(parser, |it| (depth < DEPTH_MAX).then(|| run(it, depth + 1)))?? {
        (Some(inner), End::Input) => Some(token.to_css_string() + inner.as_str() + closing),
        _ => None,
    }
}

/// Reads the block that the last token has opened. `None`: `read` has left some of it.
fn inside<'i, T>(parser: &mut Parser<'i>, read: impl FnOnce(&mut Parser<'i>) -> T) -> Option<T> {
    parser
        .parse_nested_block(|it| Ok::<T, ParseError<()>>(read(it)))
        .ok()
}
