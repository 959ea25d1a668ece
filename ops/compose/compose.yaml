# Three nodes on one machine, to try what a cluster does: `ops/compose/up` starts them.
# It survives what may happen to a process or a container, not the loss of the machine.
x-node: &node
  image: holdfast
  restart: unless-stopped
  stop_grace_period: 90s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Every process may open port 25 in the container's own network.
  sysctls:
    net.ipv4.ip_unprivileged_port_start: 25
  tmpfs: ["/run/holdfast:uid=64025,gid=64025,mode=0750"]

services:
  n1:
    <<: *node
    hostname: n1
    ports: ["127.0.0.1:2521:25", "127.0.0.1:9401:9400"]
    volumes: ["n1:/var/lib/holdfast", "./n1.toml:/etc/holdfast/holdfast.toml:ro"]
  n2:
    <<: *node
    hostname: n2
    ports: ["127.0.0.1:2522:25", "127.0.0.1:9402:9400"]
    volumes: ["n2:/var/lib/holdfast", "./n2.toml:/etc/holdfast/holdfast.toml:ro"]
  n3:
    <<: *node
    hostname: n3
    ports: ["127.0.0.1:2523:25", "127.0.0.1:9403:9400"]
    volumes: ["n3:/var/lib/holdfast", "./n3.toml:/etc/holdfast/holdfast.toml:ro"]

volumes: {n1: {}, n2: {}, n3: {}}
