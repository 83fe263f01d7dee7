# The image of one member. The first stage compiles, the second installs runtime dependencies, and the last has neither
# compiler nor cache. docs/reference/install.md describes the image.

FROM node:26-slim AS build
WORKDIR /app
COPY package.json package-lock.json ./
COPY protocol/package.json protocol/
COPY server/package.json server/
COPY server/bin server/bin
COPY client/package.json client/
COPY console/package.json console/
# Installs only the workspaces' runtime and build dependencies, without the test tools.
RUN npm ci --workspaces --include-workspace-root=false --ignore-scripts --no-audit --no-fund
COPY tsconfig.base.json ./
COPY protocol protocol
COPY server server
COPY client client
COPY console console
COPY docs/monitoring/runbook.md docs/monitoring/
COPY packaging packaging
COPY scripts/build.mjs scripts/
RUN node scripts/build.mjs --force

FROM node:26-slim AS packages
WORKDIR /app
COPY package.json package-lock.json ./
COPY protocol/package.json protocol/
COPY server/package.json server/
COPY server/bin server/bin
COPY client/package.json client/
COPY console/package.json console/
RUN npm ci --omit=dev --ignore-scripts --no-audit --no-fund

FROM node:26-slim
ENV NODE_ENV=production
WORKDIR /app
COPY --from=packages /app ./
COPY --from=build /app/protocol/dist protocol/dist
COPY --from=build /app/server/dist server/dist
COPY --from=build /app/client/dist client/dist
# Replaces the compiled command with its bundle.
COPY --from=build /app/dist/cli server/dist/cli
COPY LICENSE ./
RUN ln -s /app/server/bin/leasehold.mjs /usr/local/bin/leasehold
# The base image has no trust store, which sslrootcert=system needs.
RUN install -d /etc/ssl/certs && node -p "tls.getCACertificates('bundled').join(os.EOL)" > /etc/ssl/certs/ca-certificates.crt
RUN install -d -m 700 -o 1000 -g 1000 /data
# The user `node`, by number: Kubernetes cannot verify runAsNonRoot for a name.
USER 1000:1000
VOLUME /data
EXPOSE 7420 7421
# A server with TLS answers this plain HTTP probe with 400, which counts as alive.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s \
  CMD ["node", "-e", "fetch('http://127.0.0.1:7420/healthz').then((r) => process.exit(r.status < 500 ? 0 : 1), () => process.exit(1))"]
ENTRYPOINT ["node", "--max-semi-space-size=64", "--v8-pool-size=1", "server/bin/leasehold.mjs"]
# The image has no certificates, hence --plain-http, which needs an admin key such as LEASEHOLD_ACCESS_INIT_KEY.
CMD ["serve", "--data", "/data", "--listen", "0.0.0.0:7420", "--plain-http"]
