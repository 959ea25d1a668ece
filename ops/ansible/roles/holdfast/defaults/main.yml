# Each host needs holdfast_package, holdfast_region, holdfast_mx_name and holdfast_postmaster.

# All nodes of the cluster, also in a run with --limit.
holdfast_hosts: "{{ groups['holdfast'] }}"

holdfast_name: "{{ inventory_hostname_short }}"
holdfast_address: "{{ inventory_hostname }}:7400"
holdfast_template: holdfast.toml.j2

# After this, no node can go back to the former version.
holdfast_finalize: false

# The places and commands of the Debian package.
holdfast_config: /etc/holdfast/holdfast.toml
holdfast_folder: /var/cache/holdfast
holdfast_command: holdfast --config {{ holdfast_config }}
holdfast_install: apt-get install --yes --allow-downgrades {{ holdfast_folder }}/holdfast.deb
holdfast_start: systemctl enable --now holdfast-smtp.socket holdfast.service
holdfast_stop: systemctl stop holdfast*.socket holdfast.service
