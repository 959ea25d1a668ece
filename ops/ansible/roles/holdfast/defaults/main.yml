# Each host needs holdfast_package, holdfast_region, holdfast_mx_name and holdfast_postmaster.

# All nodes of the cluster, also in a run with --limit.
holdfast_hosts: "{{ groups['holdfast'] }}"

holdfast_name: "{{ inventory_hostname_short }}"
holdfast_address: "{{ inventory_hostname }}:7400"
holdfast_template: holdfast.toml.j2
# Prometheus on another machine needs another address.
holdfast_metrics_listen: "127.0.0.1:9400"

# The role turns the portal and the certificate on, and never off.
# Every node serves the portal. Its name must have the addresses of all nodes: https://portal.holdfast.example
holdfast_portal_url: ""

# The options of `holdfast cluster acme use`. With a directory, the cluster orders its certificate there.
holdfast_acme_directory: ""
holdfast_acme_contacts: []
holdfast_acme_agree: false
# A path on the hosts. The cluster reads the file again only when the directory or the contacts change.
holdfast_acme_ca_file: ""

# After this, no node can go back to the former version.
holdfast_finalize: false
# The feature level of the release before this role's. A cluster must have it before a node is upgraded.
holdfast_previous_level: 10

# The places and commands of the Debian package.
holdfast_config: /etc/holdfast/holdfast.toml
holdfast_folder: /var/cache/holdfast
holdfast_command: holdfast --config {{ holdfast_config }}
holdfast_install: apt-get install --yes --allow-downgrades {{ holdfast_folder }}/holdfast.deb
holdfast_sockets: >-
  {{ 'holdfast-portal.socket' if holdfast_portal_url else '' }}
  {{ 'holdfast-acme.socket' if holdfast_acme_directory else '' }}
holdfast_start: systemctl enable --now holdfast-smtp.socket {{ holdfast_sockets }} holdfast.service
holdfast_stop: systemctl stop holdfast*.socket holdfast.service
