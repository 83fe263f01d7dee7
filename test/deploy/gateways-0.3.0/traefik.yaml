# Traefik's static configuration. The rate limits are in traefik-routes.yaml.
global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  web:
    address: ":80"
    http:
      # Members accept 128 KiB. A user could otherwise break the check with a larger key.
      maxHeaderBytes: 32768
  # forwardAuth takes one address, so Traefik balances checks over the members through this one.
  # It adds the secret for any local process. Add 127.0.0.1 to the members' --trusted-proxies.
  checks:
    address: 127.0.0.1:7423
    forwardedHeaders:
      trustedIPs: [127.0.0.1]

# Supplies the response for failing open.
ping:
  manualRouting: true

providers:
  file:
    filename: /etc/leasehold/traefik-routes.yaml
