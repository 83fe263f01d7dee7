# A three-member cluster on this machine, with TLS and authentication. Clients connect to https://127.0.0.1:7420, 7430 and 7440:
#
#   docker compose up --build --detach
#   mkdir -m 700 secure && docker compose cp n1:/keys/secure .
#   export LEASEHOLD_URL=https://127.0.0.1:7420 LEASEHOLD_CA=secure/ca.crt LEASEHOLD_CREDENTIAL_FILE=secure/admin.key
#
# The service `keys` creates certificates and an admin API key for trying it out.
# docs/run/security.md explains how to use your own.
# The cluster bootstraps once all three members are up, and then tolerates the loss of any one.
name: leasehold

x-member: &member
  build: .
  restart: unless-stopped
  depends_on:
    keys:
      condition: service_completed_successfully
  environment:
    LEASEHOLD_TLS_CERT: /keys/secure/members.crt
    LEASEHOLD_TLS_KEY: /keys/secure/members.key
    LEASEHOLD_TLS_CA: /keys/secure/ca.crt
    LEASEHOLD_PEER_TLS_CERT: /keys/secure/members.crt
    LEASEHOLD_PEER_TLS_KEY: /keys/secure/members.key
    LEASEHOLD_PEER_TLS_CA: /keys/secure/ca.crt
    LEASEHOLD_ACCESS_INIT_FILE: /keys/secure/admin.key

services:
  keys:
    build: .
    command: ["dev", "--secure", "--prepare", "--data", "/data"]
    volumes: ["keys:/data"]

  n1:
    <<: *member
    command: ["serve", "--name", "n1", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7420", "--cluster", "n1=n1:7421,n2=n2:7421,n3=n3:7421"]
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["n1:/data", "keys:/keys:ro"]

  n2:
    <<: *member
    command: ["serve", "--name", "n2", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7430", "--cluster", "n1=n1:7421,n2=n2:7421,n3=n3:7421"]
    ports: ["127.0.0.1:7430:7420"]
    volumes: ["n2:/data", "keys:/keys:ro"]

  n3:
    <<: *member
    command: ["serve", "--name", "n3", "--data", "/data", "--listen", "0.0.0.0:7420", "--peer-listen", "0.0.0.0:7421", "--advertise", "https://127.0.0.1:7440", "--cluster", "n1=n1:7421,n2=n2:7421,n3=n3:7421"]
    ports: ["127.0.0.1:7440:7420"]
    volumes: ["n3:/data", "keys:/keys:ro"]

volumes:
  n1:
  n2:
  n3:
  keys:
