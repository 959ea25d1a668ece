//! The body store keeps its promises on each kind of file system, also on one that cannot punch holes.

use std::path::PathBuf;
use std::thread;

use holdfast_cluster_tests::harness::{
    FaultyDisk, FileSystem, Quirk, Sandbox, allocated_body_bytes, files_with, in_its_own_world,
    node_binary, used_bytes, wait_for, wait_for_timer,
};
use holdfast_cluster_tests::story::{Mailbox, send_text};

use crate::BODY_KEPT;

/// Each file system, and whether it has holes.
const CASES: [(FileSystem, bool); 6] = [
    (FileSystem::Ext4, true),
    (FileSystem::Xfs, true),
    (FileSystem::Btrfs, true),
    (FileSystem::Tmpfs, true),
    (FileSystem::Overlay, true),
    (FileSystem::Ext4, false),
];

const NODE: &str = "n1";
const DELIVERED: &str = "delivered.test";
const ERASED: &str = "erased.test";
const KEPT: &str = "kept.test";
const DOMAINS: [&str; 3] = [DELIVERED, ERASED, KEPT];

/// The sizes of the messages that each domain gets in one run of the node.
const SIZES: [usize; 4] = [3_000, 12_000, 75_000, 600_000];
const REPEATS: usize = 6;
/// The space of the node's self-tests.
const OTHER_BODIES_BYTES: u64 = 1 << 20;

#[test]
#[ignore = "only ops/soak runs it: it waits twice for a minute; needs btrfs; needs xfs; needs root"]
fn on_each_file_system_mail_is_kept_and_erased_and_its_space_returns() {
    in_its_own_world(|| {
        // One starts after the other, so that no node takes the ports of one that restarts.
        let sandboxes = CASES.map(|_| {
            let primary = Mailbox::new();
            (Sandbox::start(1, DELIVERED, primary.address()), primary)
        });
        thread::scope(|scope| {
            for ((kind, has_holes), (sandbox, primary)) in CASES.into_iter().zip(sandboxes) {
                let named = thread::Builder::new().name(format!("{kind:?}, holes: {has_holes}"));
                let play = move || NodeOnFileSystem::new(sandbox, kind, has_holes).play(primary);
                named.spawn_scoped(scope, play).expect("a thread");
            }
        });
    });
}

struct NodeOnFileSystem {
    sandbox: Sandbox,
    data: PathBuf,
    has_holes: bool,
    environment: Vec<(&'static str, String)>,
}

impl NodeOnFileSystem {
    fn new(mut sandbox: Sandbox, kind: FileSystem, has_holes: bool) -> Self {
        let folder = sandbox.folder().expect("a folder").to_owned();
        let data = sandbox.node(NODE).data_dir.clone();
        sandbox.kill(NODE);
        kind.take_over(&data, &folder.join("disk.image"));
        let mut environment = Vec::new();
        if !has_holes {
            environment.extend(FaultyDisk::new(&folder).environment_with(Quirk::Plain));
        }
        Self {
            sandbox,
            data,
            has_holes,
            environment,
        }
    }

    fn play(mut self, mut primary: Mailbox) {
        self.restart();
        let mut late_primary = Mailbox::new();
        for domain in [ERASED, KEPT] {
            self.sandbox
                .add_queue(domain, &late_primary.address().to_string());
        }
        // The mail is in a closed segment and in the open one.
        let mut bytes_of_each = self.send_interleaved();
        self.restart();
        bytes_of_each += self.send_interleaved();
        assert!(allocated_body_bytes(&self.data) >= 3 * bytes_of_each);

        let used = used_bytes(&self.data);
        self.deliver(DELIVERED, &mut primary);
        if self.has_holes {
            self.wait_for_space(2 * bytes_of_each);
            wait_for("free space in the file system", || {
                (used_bytes(&self.data) + bytes_of_each / 4 * 3 <= used).then_some(())
            });
        }
        self.erase(ERASED);
        self.check_doctor();

        // The neighbours of the holes and zeros are whole. A closed segment goes with its last body.
        self.restart();
        self.deliver(KEPT, &mut late_primary);
        self.wait_for_space(0);
        self.sandbox.kill(NODE);
        FileSystem::unmount(&self.data);
    }

    fn restart(&mut self) {
        self.sandbox.kill(NODE);
        self.sandbox
            .restart_as(NODE, &node_binary(), &self.environment);
        self.sandbox.wait_until_healthy();
    }

    /// A node finds out about holes when it deletes its first body.
    fn check_doctor(&self) {
        wait_for("the doctor's word about holes", || {
            let said = self.sandbox.ask(NODE, &["doctor"]).stdout;
            let said = String::from_utf8_lossy(&said);
            assert!(said.contains("fsync"), "{said}");
            (said.contains("cannot punch holes") != self.has_holes).then_some(())
        });
    }

    /// Sends mail to all domains at once, so that one write has bodies of several. Returns the bytes of each domain.
    fn send_interleaved(&self) -> u64 {
        let smtp = self.sandbox.node(NODE).smtp;
        thread::scope(|scope| {
            for domain in DOMAINS {
                scope.spawn(move || {
                    for size in SIZES.repeat(REPEATS) {
                        let (to, text) = (format!("joe@{domain}"), text(domain, size));
                        let answer = send_text(smtp, "ann@sender.test", &to, &text);
                        assert_eq!(answer.code, 250, "{answer:?}");
                    }
                });
            }
        });
        (SIZES.iter().sum::<usize>() * REPEATS) as u64
    }

    fn deliver(&self, domain: &str, primary: &mut Mailbox) {
        primary.come_up();
        self.sandbox
            .must(NODE, &["mail", "deliver", "--domain", domain]);
        let received = primary.wait_for(2 * REPEATS * SIZES.len());
        for size in SIZES {
            let ending = format!("\r\n\r\n{}", text(domain, size));
            let whole = received.iter().filter(|it| it.text.ends_with(&ending));
            assert_eq!(whole.count(), 2 * REPEATS, "{domain}, {size} bytes");
        }
    }

    fn wait_for_space(&self, kept: u64) {
        let most = kept + kept / 10 + OTHER_BODIES_BYTES;
        wait_for_timer("the space of the delivered mail", BODY_KEPT, || {
            (allocated_body_bytes(&self.data) <= most).then_some(())
        });
    }

    fn erase(&self, domain: &str) {
        let files = || files_with(&self.data, &line(domain));
        assert!(!files().is_empty(), "the search finds queued mail");
        self.sandbox
            .must(NODE, &["domain", "erase", domain, "--yes"]);
        wait_for_timer("a wiped disk", BODY_KEPT, || {
            let progress = self
                .sandbox
                .must(NODE, &["domain", "erase", domain, "--dry-run"]);
            (progress["complete"] == true).then_some(())
        });
        assert_eq!(files(), [""; 0]);
    }
}

/// Each block of a domain's mail has this line, so a search finds any block that is left.
fn line(domain: &str) -> String {
    format!("This line is only in the mail for {domain}.\r\n")
}

fn text(domain: &str, bytes: usize) -> String {
    let line = line(domain);
    line.repeat(bytes.div_ceil(line.len()))
}
