//! Detects a member without its data. Most likely its disk is not mounted.
//!
//! Data is missing if `/etc/fstab` has a disk for the data directory that is not mounted, or if another node expects
//! the certificate of a member here. Then this node founds no cluster, because the new cluster would not know the
//! customers' domains. If an operator founds one by mistake anyway, no mail is lost: a cluster without domains answers
//! 451 to all mail.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_mail::NodeId;

/// The disks of this machine and their mount points: fstab(5).
const DISKS: &str = "/etc/fstab";

/// How the node knows that its data is missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Missing {
    #[error(
        "no disk is mounted at {0}, where this node's data belongs. No mail is lost: senders are told to try again"
    )]
    Disk(PathBuf),
    #[error(
        "{dir} has no data, but the other nodes know this one as node {node} of their cluster. No mail is lost: \
         senders are told to try again"
    )]
    Member { node: NodeId, dir: PathBuf },
}

impl Missing {
    /// Whether /etc/fstab has a disk for an empty data directory, and that disk is not mounted.
    pub fn disk_of(data_dir: &Path) -> Option<Self> {
        let dir = data_dir.canonicalize().ok()?;
        let disks = std::fs::read_to_string(DISKS).ok()?;
        let point = mount_point(&disks, &dir)?;
        // The mount point of a mounted disk is on another device than its parent folder.
        let device = |path: &Path| path.metadata().map(|found| found.dev()).ok();
        let is_mounted = device(&point) != device(point.parent()?);
        (!is_mounted).then_some(Self::Disk(point))
    }

    pub fn fix(&self) -> String {
        match self {
            Self::Disk(point) => format!(
                "mount it, and restart the node: mount {0} && systemctl restart holdfast. If no disk belongs there any \
                 more, remove {0} from {DISKS}",
                point.display()
            ),
            Self::Member { dir, node } => format!(
                "mount the disk of {}, and restart the node: systemctl restart holdfast. Only if that disk is lost for \
                 good, run on a member: holdfast cluster leave {node}, and holdfast cluster invite; then here: holdfast \
                 cluster join TOKEN",
                dir.display()
            ),
        }
    }
}

/// The mount point of the disk for `dir`. `None` if `dir` is on the root file system.
fn mount_point(disks: &str, dir: &Path) -> Option<PathBuf> {
    let points = disks.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let _device = fields.next().filter(|field| !field.starts_with('#'))?;
        let point = PathBuf::from(fields.next()?.replace("\\040", " "));
        let _kind = fields.next()?;
        let mut options = fields.next().unwrap_or_default().split(',');
        // A bind mount is a folder of another disk, and no file system of its own.
        let is_bound = options.any(|option| option == "bind" || option == "rbind");
        (!is_bound && dir.starts_with(&point)).then_some(point)
    });
    let nearest = points.max_by_key(|point| point.components().count())?;
    (nearest != Path::new("/")).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FSTAB: &str = "\
# /etc/fstab: static file system information.
UUID=1 / ext4 errors=remount-ro 0 1
#UUID=2 /var/lib/holdfast ext4 defaults 0 2
UUID=3 /srv ext4 defaults 0 2
UUID=4 /srv/mail\\040disk xfs nofail 0 2
/srv/old /opt none bind 0 0
UUID=5 none swap sw 0 0
";

    #[test]
    fn the_disk_of_a_folder_is_the_nearest_in_the_machines_list() {
        let point = |dir: &str| mount_point(FSTAB, Path::new(dir));
        assert_eq!(point("/srv/holdfast"), Some("/srv".into()));
        assert_eq!(point("/srv"), Some("/srv".into()));
        assert_eq!(point("/srv/mail disk/n1"), Some("/srv/mail disk".into()));
        for on_the_root in ["/var/lib/holdfast", "/srvx", "/opt/holdfast"] {
            assert_eq!(point(on_the_root), None, "{on_the_root}");
        }
    }
}
