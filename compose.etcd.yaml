# Three Leasehold members on three etcd nodes, on this machine. Clients connect to https://127.0.0.1:7420, 7430 and 7440.
#
#   export COMPOSE_FILE=compose.etcd.yaml
#   ETCD_INITIAL_CLUSTER_STATE=new LEASEHOLD_BOOTSTRAP=auto docker compose up --build --wait  # only the first time
#   docker compose up --wait                                                                  # right after, and from then on
#   mkdir -m 700 secure && docker compose cp n1:/keys/secure .
#   export LEASEHOLD_URL=https://127.0.0.1:7420 LEASEHOLD_CA=secure/ca.crt LEASEHOLD_CREDENTIAL_FILE=secure/admin.key
#
# Without those two variables, empty volumes never form a second cluster, which would grant the first one's leases again.
#
# Production adds separate hosts, TLS and authentication for etcd, your own certificates, backups and alerts.
# docs/appendix/etcd-setup.md has those steps, and docs/reference/install.md the ones for a lost volume.
name: leasehold-etcd

# 2 GiB. Leasehold stops writing before etcd reaches its quota, so both need the same number.
x-quota-bytes: &quota-bytes "2147483648"

x-etcd: &etcd
  # The soak builds and tests this version.
  image: quay.io/coreos/etcd:v3.6.17
  restart: unless-stopped
  networks: [etcd]
  environment:
    ETCD_DATA_DIR: /etcd
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: e1=http://e1:2380,e2=http://e2:2380,e3=http://e3:2380
    ETCD_INITIAL_CLUSTER_STATE: ${ETCD_INITIAL_CLUSTER_STATE:-existing}
    ETCD_QUOTA_BACKEND_BYTES: *quota-bytes
    ETCD_AUTO_COMPACTION_MODE: periodic
    ETCD_AUTO_COMPACTION_RETENTION: 5m
  healthcheck:
    test: ["CMD", "etcdctl", "endpoint", "health"]
    interval: 5s
    timeout: 6s
    start_period: 30s

x-member: &member
  build: .
  restart: unless-stopped
  networks: [default, etcd]
  # Members wait for etcd by themselves, and start while one of its nodes is down.
  depends_on:
    keys:
      condition: service_completed_successfully
  environment:
    LEASEHOLD_ETCD: http://e1:2379,http://e2:2379,http://e3:2379
    LEASEHOLD_ETCD_QUOTA_BYTES: *quota-bytes
    LEASEHOLD_BOOTSTRAP: ${LEASEHOLD_BOOTSTRAP:-never}
    LEASEHOLD_TLS_CERT: /keys/secure/members.crt
    LEASEHOLD_TLS_KEY: /keys/secure/members.key
    LEASEHOLD_PEER_TLS_CERT: /keys/secure/members.crt
    LEASEHOLD_PEER_TLS_KEY: /keys/secure/members.key
    LEASEHOLD_PEER_TLS_CA: /keys/secure/ca.crt
    LEASEHOLD_ACCESS_INIT_FILE: /keys/secure/admin.key
  # The image's own check shows only that the process responds. This one makes `up --wait` wait until members serve.
  healthcheck:
    test:
      - CMD
      - node
      - -e
      - "https.get('https://127.0.0.1:7420/readyz', { ca: fs.readFileSync('/keys/secure/ca.crt') }, (r) => process.exit(r.statusCode === 200 ? 0 : 1))"
    interval: 5s
    timeout: 3s
    start_period: 60s

services:
  # Creates certificates and an admin API key for trying it out.
  keys:
    build: .
    command: ["dev", "--secure", "--prepare", "--data", "/data"]
    volumes: ["keys:/data"]

  e1:
    <<: *etcd
    command: ["etcd", "--name", "e1", "--advertise-client-urls", "http://e1:2379", "--initial-advertise-peer-urls", "http://e1:2380"]
    volumes: ["e1:/etcd"]

  e2:
    <<: *etcd
    command: ["etcd", "--name", "e2", "--advertise-client-urls", "http://e2:2379", "--initial-advertise-peer-urls", "http://e2:2380"]
    volumes: ["e2:/etcd"]

  e3:
    <<: *etcd
    command: ["etcd", "--name", "e3", "--advertise-client-urls", "http://e3:2379", "--initial-advertise-peer-urls", "http://e3:2380"]
    volumes: ["e3:/etcd"]

  n1:
    <<: *member
    command: ["serve", "--name", "n1", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7420", "--peer-advertise", "n1:7421"]
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["n1:/data", "keys:/keys:ro"]

  n2:
    <<: *member
    command: ["serve", "--name", "n2", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7430", "--peer-advertise", "n2:7421"]
    ports: ["127.0.0.1:7430:7420"]
    volumes: ["n2:/data", "keys:/keys:ro"]

  n3:
    <<: *member
    command: ["serve", "--name", "n3", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7440", "--peer-advertise", "n3:7421"]
    ports: ["127.0.0.1:7440:7420"]
    volumes: ["n3:/data", "keys:/keys:ro"]

networks:
  # etcd has neither TLS nor authentication here, and whoever reaches it controls the cluster. Attach nothing else.
  etcd:
    internal: true

volumes:
  e1:
  e2:
  e3:
  n1:
  n2:
  n3:
  keys:
