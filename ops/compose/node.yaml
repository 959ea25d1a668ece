# One node of a real cluster. Its configuration is the host's /etc/holdfast/holdfast.toml. The manual's page "Install"
# has the steps.
name: holdfast

services:
  node:
    image: holdfast:0.7.0
    restart: unless-stopped
    stop_grace_period: 90s
    # With published ports, the node would often see Docker's gateway instead of its clients.
    network_mode: host
    # Docker gives capabilities only to root. So setpriv starts the node as its own user, with the right to open ports 25 and 80.
    user: "0:64025"
    entrypoint:
      - setpriv
      - --reuid=64025
      - --inh-caps=+net_bind_service
      - --ambient-caps=+net_bind_service
      - holdfast
    command: [serve, --config, /etc/holdfast/holdfast.toml]
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE, SETUID]
    security_opt: ["no-new-privileges:true"]
    read_only: true
    tmpfs: ["/run/holdfast:uid=64025,gid=64025,mode=0750"]
    # Docker's default log grows until the disk is full.
    logging: { driver: journald, options: { tag: holdfast } }
    volumes: ["data:/var/lib/holdfast", "/etc/holdfast:/etc/holdfast:ro"]

# `docker compose down --volumes` deletes the node's mail and its identity.
volumes:
  data:
