# Three namenodes and three datanodes on one machine, to try it out:
#
#   docker compose -f deploy/docker/compose.yml up -d --build
#   docker compose -f deploy/docker/compose.yml exec nn1 cairn status
#
# The dashboard is at http://localhost:7480. With `--profile mount` the cluster is mounted in the container `mount`, too.
name: cairn

x-node: &node
  image: cairnfs
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  restart: unless-stopped
  environment:
    CAIRN_NAMENODES: nn1:7400,nn2:7400,nn3:7400
  # In order, and with time for it: a namenode hands leadership over, a datanode closes its store.
  stop_grace_period: 100s
  ulimits:
    nofile: 65536

x-namenode: &namenode
  <<: *node
  command:
    - namenode
    - --dir=/var/lib/cairn/namenode
    # Nobody but these containers is in this network. Elsewhere: certificates, see docs/security.md.
    - --insecure
    - --listen=0.0.0.0:7400
    - --peers=nn1:7400,nn2:7400,nn3:7400
    - --http=0.0.0.0:7480
  entrypoint: ["/bin/sh", "-c", 'exec cairn "$$@" --advertise="$$(hostname):7400"', "cairn"]
  healthcheck:
    # A degraded cluster is no reason to call this container unhealthy; that nobody answers is.
    test: ["CMD-SHELL", "cairn status > /dev/null; test $$? -lt 2"]
    interval: 30s
    timeout: 20s
    start_period: 30s

x-datanode: &datanode
  <<: *node
  command:
    - datanode
    - --dir=/var/lib/cairn/datanode
    - --insecure
    - --listen=0.0.0.0:7500
    - --http=0.0.0.0:7580
  entrypoint: ["/bin/sh", "-c", 'exec cairn "$$@" --advertise="$$(hostname):7500"', "cairn"]

services:
  nn1:
    <<: *namenode
    hostname: nn1
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["nn1:/var/lib/cairn"]
  nn2:
    <<: *namenode
    hostname: nn2
    volumes: ["nn2:/var/lib/cairn"]
  nn3:
    <<: *namenode
    hostname: nn3
    volumes: ["nn3:/var/lib/cairn"]
  dn1:
    <<: *datanode
    hostname: dn1
    volumes: ["dn1:/var/lib/cairn"]
  dn2:
    <<: *datanode
    hostname: dn2
    volumes: ["dn2:/var/lib/cairn"]
  dn3:
    <<: *datanode
    hostname: dn3
    volumes: ["dn3:/var/lib/cairn"]
  # With `--profile hdfs`: fs.defaultFS=hdfs://hdfs:8020 for other containers in this network. Their users root and hdfs may
  # create directories for the others.
  hdfs:
    <<: *node
    profiles: [hdfs]
    hostname: hdfs
    command:
      - hdfs
      - --insecure
      - --rpc=0.0.0.0:8020
      - --data=0.0.0.0:9866
      - --http=0.0.0.0:9870
      - --superusers=root,hdfs
  # With `--profile s3`: http://s3:9000 in this network; `exec -u root s3 cairn s3 key create` makes a key.
  s3:
    <<: *node
    profiles: [s3]
    hostname: s3
    command: [s3, --listen=0.0.0.0:9000]
  mount:
    <<: *node
    profiles: [mount]
    user: root
    entrypoint: ["/bin/sh", "-c", "mkdir -p /mnt/cairn && exec cairn mount /mnt/cairn"]
    devices: [/dev/fuse]
    cap_add: [SYS_ADMIN]
    security_opt: ["apparmor:unconfined"]

volumes:
  nn1:
  nn2:
  nn3:
  dn1:
  dn2:
  dn3:
