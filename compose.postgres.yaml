# Two Leasehold members on one PostgreSQL, on this machine. Clients connect to https://127.0.0.1:7420 and 7430.
#
#   export COMPOSE_FILE=compose.postgres.yaml
#   LEASEHOLD_BOOTSTRAP=auto docker compose up --build --wait  # only the first time
#   docker compose up --wait                                   # right after, and from then on
#   mkdir -m 700 secure && docker compose cp n1:/keys/secure .
#   export LEASEHOLD_URL=https://127.0.0.1:7420 LEASEHOLD_CA=secure/ca.crt LEASEHOLD_CREDENTIAL_FILE=secure/admin.key
#
# Without that variable, empty volumes never form a second cluster, which would grant the first one's leases again.
#
# Production adds separate hosts, TLS and an ordinary role for PostgreSQL, your own certificates, backups and alerts.
# docs/run/containers.md has those steps.
name: leasehold-postgres

x-password: &password ${POSTGRES_PASSWORD:-leasehold}

x-member: &member
  build: .
  restart: unless-stopped
  networks: [default, postgres]
  # Members wait for PostgreSQL by themselves, and find and trust each other through it.
  depends_on:
    keys:
      condition: service_completed_successfully
  environment:
    LEASEHOLD_POSTGRES: postgres://leasehold@postgres/leasehold?sslmode=disable
    PGPASSWORD: *password
    LEASEHOLD_BOOTSTRAP: ${LEASEHOLD_BOOTSTRAP:-never}
    LEASEHOLD_TLS_CERT: /keys/secure/members.crt
    LEASEHOLD_TLS_KEY: /keys/secure/members.key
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

  postgres:
    # Another major version cannot read the volume.
    image: postgres:17
    restart: unless-stopped
    networks: [postgres]
    command: ["postgres"]
    environment:
      POSTGRES_USER: leasehold
      POSTGRES_PASSWORD: *password
      POSTGRES_DB: leasehold
    healthcheck:
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "leasehold"]
      interval: 5s
      timeout: 5s
      start_period: 30s
    volumes: ["postgres:/var/lib/postgresql/data"]
    configs: [{ source: reports, target: /docker-entrypoint-initdb.d/reports.sql }]

  n1:
    <<: *member
    command: ["serve", "--name", "n1", "--data", "/data", "--listen", "0.0.0.0:7420", "--advertise", "https://127.0.0.1:7420"]
    ports: ["127.0.0.1:7420:7420"]
    volumes: ["n1:/data", "keys:/keys:ro"]

  n2:
    <<: *member
    command: ["serve", "--name", "n2", "--data", "/data", "--listen", "0.0.0.0:7420", "--advertise", "https://127.0.0.1:7430"]
    ports: ["127.0.0.1:7430:7420"]
    volumes: ["n2:/data", "keys:/keys:ro"]

configs:
  # Members never create the schema of the usage table. PostgreSQL runs this when its volume is new.
  reports:
    content: CREATE SCHEMA leasehold_reports;

networks:
  # PostgreSQL has no TLS and a well-known password here, and whoever logs in controls the cluster. Attach nothing else.
  postgres:
    internal: true

volumes:
  postgres:
  n1:
  n2:
  keys:
