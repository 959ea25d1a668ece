//! A machine with systemd as its first process, to install the package and start its units. It sees the files of
//! this machine, or those in the folder `HOLDFAST_SERVER_ROOT`, and its changes are lost at the end.
//! It uses the network of the test, or has a place in a
//! [`Network`](crate::harness::Network).

use std::fs::{self, Permissions};
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use crate::harness::network::{address, namespace};
use crate::harness::wait_for;
use crate::harness::world::{attempt, must};

const SYSTEMD: &str = "/usr/lib/systemd/systemd";
const PATH: &str = "PATH=/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs in the first process before systemd. It gives the machine its own root directory, as in a container, so
/// that systemd starts no unit of this machine.
const BOOT: &str = r#"
set -e
cd "$1"
echo 0 >group/cgroup.procs
exec unshare --pid --fork --kill-child --mount --uts --ipc --cgroup sh -ec '
    mount --make-rprivate /
    mount -t overlay overlay -o "lowerdir=${HOLDFAST_SERVER_ROOT:-/},upperdir=upper,workdir=work" root
    cd root
    mount -t proc proc proc
    mount --bind proc/sys proc/sys
    mount -o remount,ro,bind proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 none run
    mount -t tmpfs -o mode=1777 none tmp
    mount -t tmpfs -o mode=755 none dev
    for node in null zero full random urandom tty; do
        touch dev/$node
        mount --bind /dev/$node dev/$node
    done
    mkdir dev/pts dev/shm
    mount -t devpts -o newinstance,ptmxmode=0666,mode=620 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    rm -rf etc/systemd/system usr/lib/systemd/system/*.target.wants
    mkdir -p etc/systemd/system old
    for target in sysinit basic multi-user sockets network-online nss-lookup time-sync; do
        echo "[Unit]" >etc/systemd/system/$target.target
    done
    for target in shutdown umount; do
        printf "[Unit]\nDefaultDependencies=no\n" >etc/systemd/system/$target.target
    done
    pivot_root . old
    umount -l old
    exec env -i container=holdfast-test PATH="$PATH" \
        /usr/lib/systemd/systemd --system --unit=basic.target --log-target=null
'
"#;

/// The machine. It stops when this is dropped.
#[derive(Debug)]
pub struct Server {
    folder: TempDir,
    /// The parent of the machine's first process.
    running: Child,
    first: u32,
    address: IpAddr,
    /// The address that it has booted with.
    in_network: IpAddr,
}

impl Server {
    /// Starts the machine. It needs separate namespaces.
    pub fn boot() -> Self {
        Self::boot_by(Command::new("sh"), Ipv4Addr::LOCALHOST.into())
    }

    /// The same at the place of a machine of the test's [`Network`](crate::harness::Network), which must exist.
    pub fn boot_in_network(machine: u8) -> Self {
        let mut shell = Command::new("nsenter");
        shell.arg(format!("--net=/run/netns/{}", namespace(machine)));
        shell.args(["--", "sh"]);
        Self::boot_by(shell, address(machine))
    }

    /// `shell` runs in the machine's network.
    fn boot_by(mut shell: Command, address: IpAddr) -> Self {
        assert!(Path::new(SYSTEMD).exists(), "{SYSTEMD} is not installed");
        let folder = tempfile::Builder::new()
            .prefix("holdfast-server-")
            .tempdir()
            .expect("a temporary folder");
        let at = |name: &str| folder.path().join(name);
        must("mount", &["-t", "tmpfs", "none", path(folder.path())]);
        for name in ["upper", "work", "root", "groups"] {
            fs::create_dir(at(name)).expect("a folder");
        }
        must("mount", &["-t", "cgroup2", "none", path(&at("groups"))]);
        // A unique name. A process number would not be unique, because each test has its own numbers.
        let name = folder.path().file_name().expect("a name");
        let group = at("groups").join(name);
        fs::create_dir(&group).expect("a control group");
        std::os::unix::fs::symlink(&group, at("group")).expect("a link");
        let running = shell
            .args(["-c", BOOT, "boot", path(folder.path())])
            .stdin(Stdio::null())
            .spawn()
            .expect("sh runs");
        let mut server = Self {
            folder,
            running,
            first: 0,
            address,
            in_network: address,
        };
        let children = format!("/proc/{0}/task/{0}/children", server.running.id());
        server.first = wait_for("systemd", || {
            let first = fs::read_to_string(&children).ok()?;
            let first = first.trim().parse().ok()?;
            server.first = first;
            let ran = server.run("systemctl is-system-running");
            (ran.stdout == b"running\n").then_some(first)
        });
        server
    }

    /// Where the test reaches the machine.
    pub fn address(&self) -> IpAddr {
        self.address
    }

    /// Gives a machine of a network a public address, at which the test reaches it from now on. It sees the test at `test`.
    pub(super) fn add_public_address(&mut self, address: IpAddr, test: IpAddr) {
        self.must(&format!("ip address add {address} dev eth0"));
        let route = format!("route add {address} via {} src {test}", self.in_network);
        must("ip", &Vec::from_iter(route.split(' ')));
        self.address = address;
    }

    /// The process whose namespaces are the machine's.
    pub fn first_process(&self) -> u32 {
        self.first
    }

    /// Copies a file to this path on the machine.
    pub fn put(&self, from: &Path, to: &str, mode: u32) {
        let to = PathBuf::from(format!("/proc/{}/root{to}", self.first));
        fs::create_dir_all(to.parent().expect("a folder")).expect("a folder");
        fs::copy(from, &to).unwrap_or_else(|why| panic!("{}: {why}", from.display()));
        fs::set_permissions(&to, Permissions::from_mode(mode)).expect("its mode");
    }

    /// Runs a line in a shell as root.
    pub fn run(&self, line: &str) -> Output {
        Command::new("nsenter")
            .args(["--target", &self.first.to_string(), "--all", "--"])
            .args(["env", "-i", PATH, "HOME=/root", "sh", "-c", line])
            .stdin(Stdio::null())
            .output()
            .expect("nsenter runs")
    }

    /// Sets the default congestion control of the machine's network namespace, which has inherited that of its host.
    pub fn use_reno(&self) {
        let line = "echo reno >/proc/sys/net/ipv4/tcp_congestion_control";
        let target = self.first.to_string();
        must("nsenter", &["--target", &target, "--net", "sh", "-c", line]);
    }

    /// Runs a line that must succeed. Returns its output.
    pub fn must(&self, line: &str) -> String {
        let ran = self.run(line);
        let said = String::from_utf8_lossy(&ran.stdout).into_owned();
        let errors = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success(), "{line}: {said}{errors}");
        said
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // All processes of the machine end with the first one.
        drop(self.running.kill());
        drop(self.running.wait());
        let group = fs::read_link(self.folder.path().join("group")).unwrap_or_default();
        let remove = "find \"$0\" -depth -type d -exec rmdir {} + 2>/dev/null";
        // The kernel may need a moment before the groups can be removed.
        for _ in 0..50 {
            drop(Command::new("sh").args(["-c", remove]).arg(&group).status());
            if !group.exists() {
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        for mounted in ["groups", ""] {
            drop(attempt(
                "umount",
                &["--lazy", path(&self.folder.path().join(mounted))],
            ));
        }
    }
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a path")
}
