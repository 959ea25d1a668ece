//! Budgets the file descriptors of this process (`RLIMIT_NOFILE`).
//!
//! The databases come first, because a database that cannot open a file stops the node, while a refused client tries
//! again. So the node refuses to start if the configured connections do not fit beside the databases. Connections
//! without a limit of their own must not use the last descriptors.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use holdfast_mail::mutant;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that one database keeps open.
pub const DATABASE_FILES: i32 = 256;

/// Descriptors that are not for clients: the database and that of an earlier release, other files, listeners, other nodes.
const OWN: u64 = 2 * DATABASE_FILES as u64 + 88;

/// The last descriptors before the limit, which no connection gets. They are enough for all files that the
/// databases open until some connections have ended.
const RESERVED_DESCRIPTORS: u64 = 128;

/// The configured connections do not fit into the limit.
#[derive(Debug, thiserror::Error)]
#[error(
    "limits.connections_max allows {connections} connections, and only {} fit: this process may open {limit} \
     files, and {OWN} of them are for its databases and itself. Lower limits.connections_max, or raise the hard limit \
     to {} (LimitNOFILE= in the systemd unit, or ulimit -Hn)",
    limit.saturating_sub(OWN),
    connections + OWN
)]
pub struct TooMany {
    connections: u64,
    limit: u64,
}

/// Raises the soft limit to the hard limit. Shells and containers often start with a soft limit of 1024.
///
/// # Errors
/// The system does not allow it, and the old limit stays.
pub fn raise_limit() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum || mutant("file-limit-not-raised") {
        return Ok(());
    }
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    Ok(setrlimit(Resource::Nofile, raised)?)
}

/// Checks that the descriptor limit is enough for this many client connections.
pub fn have_room_for(connections: u32) -> Result<(), TooMany> {
    let connections = u64::from(connections);
    let limit = limit();
    if connections + OWN <= limit {
        Ok(())
    } else {
        Err(TooMany { connections, limit })
    }
}

/// The descriptors for the clients of all services together.
pub fn for_clients() -> usize {
    usize::try_from(limit().saturating_sub(OWN)).unwrap_or(usize::MAX)
}

/// Whether this new connection leaves enough descriptors for the databases. The kernel gives the lowest free
/// number, so a high number shows how many are in use.
pub fn leave_room(connection: &impl AsFd) -> bool {
    let number = connection.as_fd().as_raw_fd();
    u64::try_from(number).is_ok_and(|number| number < limit().saturating_sub(RESERVED_DESCRIPTORS))
}

fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_is_refused_with_what_would() {
        raise_limit().unwrap();
        let limit = limit();
        assert_eq!(Some(limit), getrlimit(Resource::Nofile).maximum);
        let room = u32::try_from(limit - OWN).unwrap();
        have_room_for(room).unwrap();
        let error = have_room_for(room + 7).unwrap_err().to_string();
        assert!(error.contains(&format!("only {room} fit:")), "{error}");
        let needed = format!("raise the hard limit to {} ", limit + 7);
        assert!(error.contains(&needed), "{error}");
    }
}
