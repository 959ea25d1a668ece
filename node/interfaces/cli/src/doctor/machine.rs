//! Checks clock synchronization, disk space, fsync latency, congestion control, and the file permissions of the node's user.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_config::Config;
use holdfast_node::permissions::User;
use holdfast_storage::{INODES_FREE_MIN, Space, disk_space};

use super::{Check, output_of};
use crate::output;

/// The number of writes that measure the disk. The result is their median.
const WRITES: usize = 21;

/// The size of a small batch in the Raft log.
const WRITE_BYTES: usize = 4096;

/// Each 250 waits for about two flushes. Senders notice a disk that is slower than this.
const FLUSH_SLOW: Duration = Duration::from_millis(25);

/// With a slower disk, a `lan` cluster misses heartbeats.
const FLUSH_TOO_SLOW: Duration = Duration::from_millis(250);

/// Less free space than this leaves the operator little time to act.
const FREE_LOW_PERCENT: u64 = 15;

/// The types of tmpfs and ramfs, as in statfs(2).
const IN_MEMORY: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// Whether the node's user can use its files. Only root can check this.
pub(super) fn rights(config: &Config, file: &Path) -> Option<Check> {
    let user = User::owner_of(&config.data_dir).filter(|user| !user.is_root())?;
    if !User::me().is_root() {
        return None;
    }
    let name = user.name();
    if let Some(strange) = user.strange_file_in(&config.data_dir) {
        return Some(Check::fault(
            "rights",
            format!(
                "{} does not belong to the service's user {name}, so the node will not start",
                strange.display()
            ),
            format!("chown -R {name}: {}", config.data_dir.display()),
        ));
    }
    let may_read = |path: &Path| {
        let mut asked = Command::new("runuser");
        let asked = asked.args(["-u", &name, "--", "test", "-r"]).arg(path);
        asked.status().is_ok_and(|ended| ended.success())
    };
    let (cert, key) = (&config.smtp.tls_cert, &config.smtp.tls_key);
    let files = [Some(file), cert.as_deref(), key.as_deref()];
    let unreadable = files.into_iter().flatten().find(|path| !may_read(path));
    Some(match (unreadable, cert, key) {
        (None, ..) => Check::ok(
            "rights",
            format!("user {name} can read all files that the node needs"),
        ),
        (Some(path), Some(cert), Some(key)) if path != file => Check::fault(
            "rights",
            format!("user {name} cannot read {}", path.display()),
            user.to_read(cert, key),
        ),
        (Some(path), ..) => Check::fault(
            "rights",
            format!("user {name} cannot read {}", path.display()),
            format!(
                "chgrp {name} {file} && chmod g+r {file}",
                file = path.display()
            ),
        ),
    })
}

/// Whether NTP synchronizes the clock. `timedatectl` asks the kernel (adjtimex). `chronyc` works without systemd.
pub(super) fn clock() -> Check {
    let kernel = output_of(
        "timedatectl",
        &["show", "--property=NTPSynchronized", "--value"],
    );
    judge_clock(
        kernel.as_deref(),
        output_of("chronyc", &["-c", "tracking"]).as_deref(),
    )
}

/// `chrony` is a line of CSV, whose last value is `Normal` if the clock is synchronized.
fn judge_clock(kernel: Option<&str>, chrony: Option<&str>) -> Check {
    let fix =
        "install chrony (apt-get install chrony), or run: systemctl enable --now systemd-timesyncd";
    let by_chrony = chrony.map(|line| line.rsplit(',').next() == Some("Normal"));
    match (kernel, by_chrony) {
        (Some("yes"), _) => Check::ok("clock", "synchronized by NTP (timedatectl)"),
        (_, Some(true)) => Check::ok("clock", "synchronized by NTP (chronyc)"),
        (Some(_), _) | (_, Some(false)) => Check::fault("clock", "not synchronized by NTP", fix),
        (None, None) => Check::warn(
            "clock",
            "unknown: neither timedatectl nor chronyc answers",
            fix,
        ),
    }
}

/// Whether a process without privileges may use BBR. In a container, older kernels do not tell.
pub(super) fn congestion_control() -> Option<Check> {
    let allowed = std::fs::read_to_string("/proc/sys/net/ipv4/tcp_allowed_congestion_control");
    Some(judge_congestion_control(&allowed.ok()?))
}

fn judge_congestion_control(allowed: &str) -> Check {
    if allowed.split_whitespace().any(|name| name == "bbr") {
        return Check::ok("tcp", "connections between nodes can use BBR");
    }
    Check::warn(
        "tcp",
        "the kernel does not offer BBR: between distant nodes, large messages are slower, and much slower if packets are lost",
        "run `modprobe tcp_bbr`, and restart the node; if you have set net.ipv4.tcp_allowed_congestion_control, add reno and bbr to it",
    )
}

/// The data directory, or the nearest existing folder above it.
fn nearest_folder(data_dir: &Path) -> PathBuf {
    // The path may be relative.
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let there = data_dir.ancestors().find(|dir| dir.is_dir());
    there.unwrap_or(Path::new("/")).to_owned()
}

pub(super) fn disk(config: &Config) -> Vec<Check> {
    let dir = nearest_folder(&config.data_dir);
    let room = match disk_space(&dir) {
        Ok(Space {
            inodes_free: Some(inodes @ ..INODES_FREE_MIN),
            ..
        }) => Check::fault(
            "disk",
            format!(
                "only {inodes} inodes are free, so the disk counts as full: the node accepts no mail"
            ),
            format!(
                "delete files on that disk; `df -i {}` shows its inodes",
                dir.display()
            ),
        ),
        Ok(space) => judge_space(space.free, space.total, config.limits.disk_free_min_bytes),
        Err(error) => Check::fault(
            "disk",
            format!("{} cannot be read: {error}", dir.display()),
            "set data_dir to a folder on a local disk",
        ),
    };
    let flushes = match measure_flushes(&dir) {
        Ok(_) if is_in_memory(&dir) => Check::fault(
            "fsync",
            format!(
                "{} is in memory: a restart of the machine loses all of it",
                dir.display()
            ),
            "set data_dir to a folder on a local disk",
        ),
        Ok(times) => judge_flushes(&dir, times),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Check::warn(
            "fsync",
            format!("this user cannot write in {}", dir.display()),
            "run this as the node's user: runuser -u holdfast -- holdfast doctor --config FILE",
        ),
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Check::warn(
            "fsync",
            format!(
                "not measured, because the disk of {} is full",
                dir.display()
            ),
            "free some space or inodes, and run this again",
        ),
        Err(error) => Check::fault(
            "fsync",
            format!("cannot write in {}: {error}", dir.display()),
            "see the kernel's log (dmesg), and do not start a node on a broken disk",
        ),
    };
    vec![room, flushes]
}

fn is_in_memory(dir: &Path) -> bool {
    let kind = rustix::fs::statfs(dir).map(|found| found.f_type);
    kind.is_ok_and(|kind| IN_MEMORY.map(i128::from).contains(&kind.into()))
}

fn judge_space(free: u64, total: u64, least: u64) -> Check {
    let found = format!("{} of {} free", output::bytes(free), output::bytes(total));
    if free < least {
        return Check::fault(
            "disk",
            format!("{found}, less than limits.disk_free_min_bytes: the node accepts no mail"),
            "free some space, or enlarge the disk",
        );
    }
    if free < total / 100 * FREE_LOW_PERCENT {
        return Check::warn(
            "disk",
            found,
            "free some space, or enlarge the disk, before the node has to reject mail",
        );
    }
    Check::ok("disk", found)
}

/// Measures how long writes take to become durable. The times are sorted, the shortest first.
fn measure_flushes(dir: &Path) -> io::Result<Vec<Duration>> {
    // An unlinked file leaves nothing behind, even if this process is killed.
    let mut file = tempfile::tempfile_in(dir)?;
    let mut times = Vec::with_capacity(WRITES);
    for _ in 0..WRITES {
        file.write_all(&[0x55; WRITE_BYTES])?;
        let begin = Instant::now();
        file.sync_data()?;
        times.push(begin.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

fn judge_flushes(dir: &Path, times: Vec<Duration>) -> Check {
    let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1000.0);
    let (median, most) = match (times.get(times.len() / 2), times.last()) {
        (Some(median), Some(most)) => (*median, *most),
        _ => (Duration::ZERO, Duration::ZERO),
    };
    let found = format!(
        "a write in {} is durable after {} (median of {}; the slowest after {})",
        dir.display(),
        ms(median),
        times.len(),
        ms(most)
    );
    let fix = "use a disk with a protected write cache, and one that other machines do not share";
    match median {
        slow if slow > FLUSH_TOO_SLOW => Check::fault("fsync", found, fix),
        slow if slow > FLUSH_SLOW => Check::warn("fsync", found, fix),
        _ => Check::ok("fsync", found),
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[test]
    fn one_program_that_knows_of_ntp_is_enough() {
        let chrony = |state| format!("A29FC87B,time.example,3,1700000000.1,0.0001,{state}");
        let verdict =
            |kernel, chrony: Option<String>| judge_clock(kernel, chrony.as_deref()).verdict;
        assert_eq!(verdict(Some("yes"), None), Verdict::Ok);
        assert_eq!(verdict(Some("no"), Some(chrony("Normal"))), Verdict::Ok);
        assert_eq!(verdict(Some("no"), None), Verdict::Fault);
        let lost = Some(chrony("Not synchronised"));
        assert_eq!(verdict(None, lost), Verdict::Fault);
        assert_eq!(verdict(None, None), Verdict::Warn);
    }

    #[test]
    fn a_disk_needs_free_space_and_speed() {
        let gb = 1_000_000_000;
        assert_eq!(judge_space(50 * gb, 100 * gb, gb).verdict, Verdict::Ok);
        assert_eq!(judge_space(14 * gb, 100 * gb, gb).verdict, Verdict::Warn);
        assert_eq!(judge_space(gb - 1, 100 * gb, gb).verdict, Verdict::Fault);
        let verdict = |ms| {
            let times = [1, ms, 900].map(Duration::from_millis).to_vec();
            judge_flushes(Path::new("/"), times).verdict
        };
        assert_eq!(verdict(5), Verdict::Ok);
        assert_eq!(verdict(40), Verdict::Warn);
        assert_eq!(verdict(400), Verdict::Fault);
        let measured = measure_flushes(&std::env::temp_dir()).unwrap();
        assert_eq!(measured.len(), WRITES);
        assert!(measured.is_sorted());
    }

    #[test]
    fn a_kernel_without_bbr_gets_a_warning_and_is_no_fault() {
        let verdict = |allowed| judge_congestion_control(allowed).verdict;
        assert_eq!(verdict("reno bbr cubic\n"), Verdict::Ok);
        assert_eq!(verdict("reno cubic\n"), Verdict::Warn);
    }

    #[test]
    fn memory_is_no_disk() {
        assert!(is_in_memory(Path::new("/dev/shm")));
        assert!(!is_in_memory(Path::new("/proc")));
    }

    #[test]
    fn a_missing_folder_is_measured_in_the_folder_above() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(nearest_folder(Path::new("not/made/yet")), here);
        assert_eq!(nearest_folder(&here.join("not made")), here);
    }
}
