//! What changes in a running node: its configuration at SIGHUP, and its certificate whenever there is a new one.

use std::sync::Arc;

use holdfast_config::{Config, difference};
use holdfast_context::observe;
use holdfast_system::open_files;

use super::certificate::CertificateWatch;
use super::error::ServeError;
use super::node::Node;
use super::settings::ClientSettings;
use crate::services::RunningMember;

impl Node {
    /// Reads the configuration again. All changes that need no restart take effect. If anything is wrong, nothing
    /// changes.
    pub(super) fn reload(&self, member: Option<&RunningMember>) {
        let old = self.config.load_full();
        let (new, clients) = match self.read_again(&old, member) {
            Ok(read) => read,
            Err(error) => {
                tracing::error!(
                    "the configuration cannot be used, and the old one stays in force: {error}"
                );
                return;
            }
        };
        for change in difference(&old, &new) {
            tracing::info!("configuration: {change}");
        }
        let config = old.reloaded(&new);
        observe::reload_log(&config.log);
        if let Some(member) = member {
            member.settings.set_clients(&member.cluster, clients);
            member.settings.delivery.set(&config.courier);
            member
                .cluster
                .set_disk_free_min(config.limits.disk_free_min_bytes);
        }
        self.config.store(Arc::new(config));
        tracing::info!("the configuration was read again");
    }

    /// Reads the configuration file, and the settings for clients that follow from it.
    fn read_again(
        &self,
        old: &Config,
        member: Option<&RunningMember>,
    ) -> Result<(Config, ClientSettings), ServeError> {
        let new = Config::read(&self.path)?;
        let config = old.reloaded(&new);
        open_files::have_room_for(config.limits.connections_max)?;
        let clients = ClientSettings::read(&config, member.map(|member| &member.cluster))?;
        Ok((new, clients))
    }

    /// Uses the certificate that was renewed in its files or in the ledger.
    pub(super) fn renew_certificate(
        &self,
        watch: &mut CertificateWatch,
        member: Option<&RunningMember>,
    ) {
        let config = self.config.load();
        let cluster = member.map(|member| &member.cluster);
        let Some(version) = watch.changed(&config, cluster) else {
            return;
        };
        match ClientSettings::read(&config, cluster) {
            Ok(clients) => {
                if let Some(member) = member {
                    member.settings.set_clients(&member.cluster, clients);
                }
                watch.use_version(version);
                tracing::info!("SMTP and the portal use the new certificate");
            }
            Err(error) => {
                if watch.reject(version) {
                    tracing::warn!(
                        "the new certificate of SMTP and the portal cannot be used, and the old one stays in use: \
                         {error}"
                    );
                }
            }
        }
    }
}
