use holdfast_mail::{Address, Authentication, BodyRef, Envelope, MessageId, Proof, ReversePath};
use holdfast_message::{Header, Level, Trust, has_one_author, trust, verdict};

#[test]
fn each_case_has_its_level_whatever_the_message_claims() {
    for line in include_str!("verdict.txt").lines().skip(1) {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        let [level, from, results, more] = columns[..] else {
            panic!("{line}")
        };
        let body = BodyRef {
            id: MessageId(1),
            len: 0,
            digest: [0; 32],
        };
        let mut envelope = Envelope::new(body, Vec::new());
        envelope.reverse_path = ReversePath::Mailbox(Address::parse("x@a.example", false).unwrap());
        envelope.account = (more == "login").then(|| "ann".to_owned());
        envelope.authentication = (!results.is_empty()).then(|| Authentication {
            proof: if more == "forged" {
                Proof::Forged
            } else {
                Proof::Authenticated
            },
            relies_on_spf: false,
            results: format!("mx.example; {results}"),
            spam_status: Some(
                if more == "spam" {
                    "Yes, score=9.00"
                } else {
                    "No"
                }
                .to_owned(),
            ),
        });
        let claim = "Authentication-Results: mx.example; dmarc=pass header.from=bank.example";
        let header = format!("{claim}\nFrom: {}\n\n", from.replace("\\n", "\n"));
        let verdict = verdict(&envelope, &Header::read(header.as_bytes()));
        assert_eq!(
            format!("{:?}", verdict.level),
            level,
            "{line}: {}",
            verdict.text
        );
        let in_a_list = match trust(&envelope, &crate::summary([header.as_bytes()])) {
            _ if !has_one_author(&Header::read(header.as_bytes())) => Level::Warning,
            Trust::Authenticated => Level::Good,
            Trust::Unauthenticated => Level::Unknown,
            Trust::Forged | Trust::Spam => Level::Warning,
        };
        assert_eq!(in_a_list, verdict.level, "{line}");
    }
}
