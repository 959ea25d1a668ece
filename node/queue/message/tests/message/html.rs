use std::cell::RefCell;

use cssparser::{ParseError, Parser, Token as Css};
use holdfast_fuzz::Random;
use holdfast_message::{Html, Message};
use html5ever::tokenizer::states::RawKind;
use html5ever::tokenizer::{
    BufferQueue, StartTag, Tag, Token, TokenSink, TokenSinkResult, Tokenizer,
};

use crate::body;

pub(crate) fn page(html: &[u8]) -> Option<Html> {
    let message = [b"Content-Type: text/html\r\n\r\n", html].concat();
    Message::read(&message).unwrap().html()
}

/// Reads a document as a browser does, and panics at anything that runs or loads. Has the open style sheet.
#[derive(Default)]
struct Judge(RefCell<Option<String>>);

impl TokenSink for Judge {
    type Handle = ();

    fn process_token(&self, token: Token, _: u64) -> TokenSinkResult<()> {
        match token {
            Token::TagToken(tag) if tag.kind == StartTag && &*tag.name == "style" => {
                self.0.replace(Some(String::new()));
                return TokenSinkResult::RawData(RawKind::Rawtext);
            }
            Token::TagToken(tag) if tag.kind == StartTag => judge_tag(&tag),
            Token::TagToken(_) => judge_css(&mut Parser::new(&self.0.take().unwrap_or_default())),
            Token::CharacterTokens(text) => self
                .0
                .borrow_mut()
                .iter_mut()
                .for_each(|it| it.push_str(&text)),
            _ => {}
        }
        TokenSinkResult::Continue
    }
}

fn judge_tag(tag: &Tag) {
    let active = "script svg math image base link meta form input button iframe frame object embed video audio \
        source noscript textarea template plaintext xmp title";
    assert!(active.split(' ').all(|it| it != &*tag.name), "{tag:?}");
    let get = |name| {
        tag.attrs
            .iter()
            .find(|it| &*it.name.local == name)
            .map(|it| &*it.value)
    };
    for attribute in &tag.attrs {
        let value = attribute.value.trim().to_ascii_lowercase();
        let begins = |all: &[&str]| all.iter().any(|it| value.starts_with(it));
        match &*attribute.name.local {
            "href" => assert!(begins(&["http:", "https:", "mailto:", "tel:"]), "{tag:?}"),
            "src" => assert!(begins(&["data:image/gif;base64,r0lgod"]), "{tag:?}"),
            "style" => judge_css(&mut Parser::new(&attribute.value)),
            "srcset" | "background" | "ping" | "download" | "poster" => panic!("{tag:?}"),
            name => assert!(!name.starts_with("on"), "{tag:?}"),
        }
    }
    if &*tag.name == "a" {
        assert_eq!(
            (get("target"), get("rel")),
            (Some("_blank"), Some("noopener noreferrer"))
        );
    }
}

fn judge_css(parser: &mut Parser<'_>) {
    while let Ok(token) = parser.next().cloned() {
        match &token {
            Css::UnquotedUrl(_) | Css::BadUrl(_) => panic!("{token:?}"),
            Css::AtKeyword(name) => assert_eq!(&**name, "media"),
            Css::Function(name) => {
                let name = name.to_ascii_lowercase();
                assert!(
                    ["url", "image", "src", "var", "expression"]
                        .iter()
                        .all(|it| !name.contains(it)),
                    "{name}"
                );
            }
            _ => {}
        }
        if let Css::Function(_)
        | Css::ParenthesisBlock
        | Css::CurlyBracketBlock
        | Css::SquareBracketBlock = token
        {
            let judged = parser.parse_nested_block(|block| {
                judge_css(block);
                Ok::<(), ParseError<()>>(())
            });
            judged.unwrap();
        }
    }
}

fn judge(document: &str) {
    let tokenizer = Tokenizer::new(Judge::default(), Default::default());
    let input = BufferQueue::default();
    input.push_back(document.into());
    let _ = tokenizer.feed(&input);
    tokenizer.end();
}

#[test]
fn hostile_html_stays_inert_however_it_is_changed() {
    let lines = include_str!("hostile.txt").lines();
    let all: Vec<Vec<u8>> = lines.map(|it| it.as_bytes().to_vec()).collect();
    let words = [
        "<", ">", "\"", "'", "/**/", "\\", "(", ")", "{", "}", ";", "<style>", "</style>", "url(",
        "@", "&", "é",
    ];
    let mut random = Random::new(holdfast_fuzz::seed());
    let changed = (0..20_000)
        .map(|round| random.mutated(&all[round % all.len()], &all, &words.map(str::as_bytes)));
    for html in all
        .iter()
        .cloned()
        .chain(changed)
        .filter(|it| !it.trim_ascii().is_empty())
    {
        let document = page(&html).unwrap().document;
        let (_, of_sender) = document.split_once("</title>").unwrap();
        let judged = std::panic::catch_unwind(|| judge(of_sender));
        assert!(judged.is_ok(), "{}\n{of_sender}", html.escape_ascii());
    }
}

#[test]
fn the_judge_objects_to_each_hostile_line_as_it_was_sent() {
    // One of them is hostile only to a filter that undoes its escapes.
    for line in include_str!("hostile.txt")
        .lines()
        .filter(|it| !it.contains("\\3c"))
    {
        assert!(std::panic::catch_unwind(|| judge(line)).is_err(), "{line}");
    }
}

#[test]
fn ordinary_mail_keeps_its_look() {
    let html = br##"<html><head><style><!-- @font-face {font-family:Aptos} p.MsoNormal, a:link {margin:0cm; mso-x:1}
        @media (max-width:480px) {td[class="c"] {width:100% !important}}
        @media (prefers-color-scheme: dark) {p {color:#fff}} --></style><!--[if mso]><xml>x</xml><![endif]--></head>
        <body bgcolor="#eeeeee"><table width=600 cellpadding=0><tr><td style='font-family:"Segoe UI";color:rgb(1, 2, 3)'
        ><p class=MsoNormal>Hi<o:p>&nbsp;</o:p></p><img alt=Logo src="https://a.example/l.png"></table></body>"##;
    let page = page(html).unwrap();
    let sheet = r#"<style>p.MsoNormal, a:link{margin:0cm;}@media (max-width:480px){td[class="c"]{width:100% !important;}}</style>"#;
    assert!(page.document.contains(sheet), "{}", page.document);
    let expected = "<div style=\"background:#eeeeee;color:inherit;\" bgcolor=\"#eeeeee\"><table cellpadding=\"0\" width=\"600\" data-wide=\"\">\
        <tbody><tr><td style=\"font-family:&quot;Segoe UI&quot;;color:rgb(1, 2, 3);\"><p class=\"MsoNormal\">Hi&nbsp;</p>\
        <img alt=\"Logo\"></td></tr></tbody></table></div>";
    assert_eq!(body(&page.document).trim(), expected);
    assert!(page.has_remote_pictures);
    assert!(
        !self::page(b"<a href='https://a.example'>a</a>")
            .unwrap()
            .has_remote_pictures
    );
}
