# Settings of the Leasehold chart. docs/run/kubernetes.md explains how to install it.

# Required. single: one server, whose restart is an outage. postgres or etcd: a cluster that keeps its log in a store that you
# operate. raft: a cluster on built-in Raft, for trials. docs/appendix/hosts.md#choose-an-engine says which suits production.
mode: ""
# Number of members: 1 for single, 1 to 9 for postgres and etcd, and 3, 5 or 7 for raft.
# The default is 1 for single, 2 for postgres, and otherwise 3.
# A change restarts no running member. If the shrink or resize Job fails, read its log and upgrade again.
replicas:

image:
  # Required. Build the image from the Dockerfile, and push it to your registry.
  repository: ""
  # The default is the chart's appVersion. A digest overrides the tag.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# The cluster name that the console and `leasehold status` show, such as prod-eu. Changing it restarts the members.
displayName: ""
# Name of the StatefulSet and the client Service. The default is the release name, plus -leasehold unless it
# contains that word. It is hashed if it exceeds 40 characters, has a dot or starts with a digit. NAME below means this.
fullnameOverride: ""
# The cluster's DNS suffix. With a wrong one, members cannot find each other.
clusterDomain: cluster.local

# All members share one certificate, for clients and peers. Set secretName or certManager.issuerRef.name.
# In mode postgres it is only for clients: peers trust the keys that they register in the database.
tls:
  # false sends everything in plaintext, credentials included, and lets any pod act as a member.
  enabled: true
  # A Secret with tls.crt, tls.key and ca.crt. The certificate must cover NAME.NAMESPACE.svc and
  # *.NAME-peers.NAMESPACE.svc, for both server and client use.
  secretName: ""
  certManager:
    # The issuer must supply ca.crt, as the CA and Vault issuers do.
    issuerRef:
      name: ""
      kind: Issuer
      group: cert-manager.io
    extraDnsNames: []
  # Accept client certificates from the same CA as credentials.
  clientCertificates: false

auth:
  # false gives every caller full access.
  enabled: true
  # Required. A Secret whose entry `key` is the admin API key: 32 or more random characters. Members read it only
  # when they create the cluster. The Jobs use it too, so a reinstall needs the same key, or they fail with `unknown key`.
  adminKeySecret: ""
  # Accept service-account tokens, as the principals jwt:system:serviceaccount:NAMESPACE:NAME.
  serviceAccounts:
    enabled: true
    # `issuer` in `kubectl get --raw /.well-known/openid-configuration`.
    # The default is https://kubernetes.default.svc.CLUSTER_DOMAIN; managed clusters have their own.
    issuer: ""
    audience: leasehold
    # The claim that holds the audience, if it is not aud. Amazon Cognito uses client_id.
    audienceClaim: ""
    keysUrl: https://kubernetes.default.svc/openid/v1/jwks
    # true fetches the keys with the cluster's CA and the members' token, and false with public CAs and no token.
    # The default is true for kubernetes.default.svc, and for /openid/v1/jwks on an IP address or on port 6443.
    keysFromApiServer:

# Port 7422 of both Services, for the rate-limit checks of gateways such as nginx or Envoy. It has TLS if `tls` is enabled.
# Give its principal a role in `config`. Set keySecret or caSecret. With both, every gateway needs both.
gateway:
  enabled: false
  # A Secret whose entry `key` is the secret that gateways send.
  keySecret: ""
  # A Secret with ca.crt, which verifies the gateways' client certificates. Any certificate from that CA is accepted and
  # can drain any key, so use a CA for gateways alone. Health checks need no certificate.
  caSecret: ""
  # The principal whose roles apply to checks. The default is gateway.
  principal: ""
  # Addresses or CIDRs of the gateways and of the proxies in front of them, whose X-Forwarded-For is trusted.
  trustedProxies: []

# Lets only members reach the peer port. The lists hold NetworkPolicy peers, and an empty one allows every source.
networkPolicy:
  enabled: false
  # For port 7420. Include Prometheus. The chart's own Jobs are always allowed.
  clients: []
  # For port 7422.
  gateways: []

# Only for mode postgres. docs/run/kubernetes.md shows how to set up the database.
postgres:
  # Required. The primary, without a password, such as postgres://leasehold@db.example.com/leasehold.
  url: ""
  # The default is leasehold. Releases that share a database need a schema each.
  # The usage table is in a second schema, with this name plus _reports, which an administrator creates.
  schema: ""
  # A Secret with the role's `password`. Members pick up a change without a restart.
  passwordSecret: ""
  # A Secret with ca.crt, the CA of the server's certificate. Without it, that must be a public CA, unless the URL has a
  # weaker sslmode than verify-full.
  caSecret: ""
  # Declares that every promoted server has every acknowledged commit, which a server that hides its timeline requires.
  # Members follow other failovers without it. If it is untrue, a lease can have two holders.
  losslessFailover: false
  # Members prefer other nodes and zones than the primary's, because a failure that takes both needs an operator.
  # The labels of its pod. The default matches the primaries of CloudNativePG, Zalando's operator and Crunchy's.
  primaryLabels: {}
  # Its namespace. The default is the one in the host of `url`, and otherwise the release's.
  primaryNamespace: ""
  # Its zone, if it runs outside Kubernetes.
  primaryZone: ""
  # Move a release of mode single to PostgreSQL, as the same cluster. Set it with mode postgres and replicas 1 for one upgrade.
  # See docs/appendix/kubernetes.md#move-to-postgresql.
  import: false

# Only for mode etcd.
etcd:
  # Required. Client URLs. docs/appendix/etcd-setup.md shows how to set up TLS and a user.
  endpoints: []
  # The default is /leasehold/NAMESPACE/NAME/, so that releases can share an etcd.
  prefix: ""
  # A Secret with ca.crt, which verifies etcd.
  caSecret: ""
  # A Secret with tls.crt and tls.key, the client certificate. Its common name is the etcd user, unless `user` is set.
  certSecret: ""
  # An etcd user, and a Secret with its `password`.
  user: ""
  passwordSecret: ""
  # etcd's --quota-backend-bytes, if members cannot read etcd's /metrics. A smaller value applies instead of etcd's.
  quotaBytes:
  # Compact etcd's history. Only for an etcd that no other program uses.
  compact: false
  # Move a release of mode single to etcd, as the same cluster. Set it with mode etcd and replicas 1 for one upgrade.
  # See docs/appendix/kubernetes.md#move-to-etcd.
  import: false

# Whether empty volumes may start a new cluster: auto or never. The default is auto until the first member is ready, and
# never from then on. A Job records that, with a Role for one ConfigMap. With either value, there is no Job and no Role.
# The record, NAME-bootstrapped, outlasts every sync and rollback until you uninstall. To start over, set auto.
bootstrap: ""
# With raft, replace a member that returns with an empty volume.
autoReplace: true
# How long the leader may be silent before it is replaced: 150ms to 2s. The default is 300ms. Raise it across regions.
electionTimeout: ""
# Keep the data format at this version after an upgrade, so that a rollback stays possible.
holdFormat:
logLevel: info

# Quotas, pools and roles, as in a file for `leasehold apply`. A Job applies them after each install and upgrade.
config:
  quotas: {}
  pools: {}
  roles: {}
# Delete the quotas, pools and roles that `config` does not list. team covers that name and those under team/, and team* also team2.
prunePrefix: ""

# Kubernetes cannot change these after the install. Mode postgres needs no volumes, except to import or restore.
# Mode etcd can do without, but its history is only on them.
persistence:
  enabled: true
  size: 8Gi
  storageClass: ""

resources:
  cpu: 500m
  # A CPU limit can stall a member for long enough to cause an election.
  cpuLimit:
  # Both the request and the limit. Node's heap gets 80% of what exceeds 384 MiB.
  memoryMiB: 1024

# Merged over the defaults of every Job: requests of 100m and 128Mi, and limits of 512Mi and resources.cpuLimit.
jobResources: {}

# preferred spreads members if it can. balanced leaves a member pending rather than placing it unevenly among the zones or
# hosts that have a node. required also does so rather than using fewer than minDomains of them.
spread:
  zones: preferred
  hosts: balanced
  # 2 to 9. The default is 3, but an upgrade keeps what the running members have, even if that is no minimum.
  # `helm template` and Argo CD cannot see them, and use 3.
  minDomains: ""

service:
  type: ClusterIP
  # Members listen on IPv4 and IPv6. PreferDualStack gives the client Service an address in both.
  ipFamilyPolicy: ""
  annotations: {}

backup:
  enabled: false
  schedule: "17 * * * *"
  # If the volume fills up, fewer are kept. A full history of 1 GiB compresses to about 250 MiB, so 48 backups need
  # 12 GiB, plus the state.
  keep: 48
  # A Secret whose entry `key` is an API key for backups. The default is a service-account token.
  # Either has only cluster:operate, which also allows membership changes.
  keySecret: ""
  # An existing PersistentVolumeClaim. Otherwise the chart creates one, which an uninstall keeps.
  # `helm upgrade --force-replace` cannot replace a bound claim: name the chart's own, NAME-backup, here.
  existingClaim: ""
  size: 20Gi
  storageClass: ""

# Resources of the Prometheus operator. Members are scraped as the job NAMESPACE/NAME.
metrics:
  serviceMonitor:
    enabled: false
    # Required with auth. A Secret whose entry `key` is an API key, which the chart registers for reading metrics.
    keySecret: ""
    interval: 15s
  rules:
    enabled: false
  # Labels by which your Prometheus selects both.
  labels: {}

# For every resource and pod. Selectors and the members' claims do not get them.
commonLabels: {}

# For every pod, Jobs included. Set the IDs to null if the platform assigns them.
podSecurityContext:
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
nodeSelector: {}
tolerations: []
priorityClassName: ""

# For the pods of Jobs, backups included. Disable sidecar injection here if a sidecar would keep a Job from finishing.
jobPodLabels: {}
jobPodAnnotations: {}

# For members only. In mode postgres, the chart adds its own preferences to affinity.
affinity: {}
podLabels: {}
podAnnotations: {}
# More flags for `leasehold serve`, such as --audit-age=48h.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
