# Limits an Istio ingress gateway by address. NOT RUN on Istio: the settings are those of envoy.yaml, which is tested.
# - It needs Istio 1.25 or later. An older one ignores the limits.
# - Install the Helm chart with gateway.enabled and gateway.keySecret, without sidecars. If it has a network policy, list
#   the ingress gateway in networkPolicy.gateways. If it has TLS, add README.md's transport_socket to the cluster.
# - Set GATEWAY_SECRET in the ingress gateway's environment, from a Secret that has no trailing newline.
# - Preserve visitors' addresses, with externalTrafficPolicy: Local or gatewayTopology.numTrustedProxies.
# - Before you limit single routes, set the mesh's pathNormalization to DECODE_AND_MERGE_SLASHES.
apiVersion: networking.istio.io/v1alpha3
kind: EnvoyFilter
metadata: { name: leasehold, namespace: istio-system }
spec:
  workloadSelector: { labels: { istio: ingressgateway } }
  configPatches:
  # The limits of every route that has no recipe of its own. The value can be any recipe of the guide.
  # Envoy then ignores any rate_limits outside typed_per_filter_config, so move those of your other EnvoyFilters there.
  - applyTo: VIRTUAL_HOST
    match: { context: GATEWAY }
    patch:
      operation: MERGE
      value:
        typed_per_filter_config:
          envoy.filters.http.ratelimit:
            "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimitPerRoute
            rate_limits:
            - actions:
              - generic_key: { descriptor_key: quota, descriptor_value: api/by-address }
              - remote_address: {}
  - applyTo: HTTP_FILTER
    match: &before-router
      context: GATEWAY
      listener:
        filterChain:
          filter: { name: envoy.filters.network.http_connection_manager, subFilter: { name: envoy.filters.http.router } }
    patch:
      operation: INSERT_BEFORE
      value:
        name: envoy.filters.http.ratelimit
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
          domain: api
          timeout: 1s
          failure_mode_deny: true
          status_on_error: { code: ServiceUnavailable }
          enable_x_ratelimit_headers: DRAFT_VERSION_03
          rate_limit_service:
            grpc_service:
              envoy_grpc: { cluster_name: leasehold, authority: leasehold }
              initial_metadata: [{ key: leasehold-gateway-secret, value: "%ENVIRONMENT(GATEWAY_SECRET)%" }]
              # Retry only calls that no member has read. Any other could be charged twice.
              retry_policy:
                retry_on: connect-failure,refused-stream
                num_retries: 5
                retry_back_off: { base_interval: 0.01s, max_interval: 1s } # the maximum is also each try's timeout
                retry_host_predicate:
                - name: other-members
                  typed_config: { "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate }
                host_selection_retry_max_attempts: 3
  # Only the recipe for LLM tokens enables these two. They read usage.total_tokens from JSON, or from server-sent events.
  - applyTo: HTTP_FILTER
    match: *before-router
    patch:
      operation: INSERT_BEFORE
      value:
        name: json-usage
        disabled: true
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.http.json_to_metadata.v3.JsonToMetadata
          response_rules:
            allow_content_types_regex: { regex: "application/json.*" }
            rules:
            - &usage
              selectors: [key: usage, key: total_tokens]
              on_present: { metadata_namespace: llm, key: tokens, type: NUMBER }
  - applyTo: HTTP_FILTER
    match: *before-router
    patch:
      operation: INSERT_BEFORE
      value:
        name: stream-usage
        disabled: true
        # With is_optional and TypedStruct, an Istio that lacks this filter skips it. Every stream then costs the flat 4000.
        is_optional: true
        typed_config:
          "@type": type.googleapis.com/udpa.type.v1.TypedStruct
          type_url: type.googleapis.com/envoy.extensions.filters.http.sse_to_metadata.v3.SseToMetadata
          value:
            response_rules:
              content_parser:
                name: envoy.content_parsers.json
                typed_config:
                  "@type": type.googleapis.com/envoy.extensions.content_parsers.json.v3.JsonContentParser
                  rules: [rule: *usage]
  # Istio's own cluster would not use HTTP/2, because the Service's port is named gateway and has no appProtocol.
  - applyTo: CLUSTER
    match: { context: GATEWAY }
    patch:
      operation: ADD
      value:
        name: leasehold
        type: STRICT_DNS
        connect_timeout: 0.5s
        load_assignment:
          cluster_name: leasehold
          endpoints:
          - lb_endpoints:
            # The chart's Services: replace the release and the namespace. The first lists every member. The second keeps
            # its address, so it still works if a rolling restart replaces all pods before cached DNS records expire.
            - endpoint: { address: { socket_address: { address: leasehold-peers.leasehold.svc.cluster.local, port_value: 7422 } } }
            - endpoint: { address: { socket_address: { address: leasehold.leasehold.svc.cluster.local, port_value: 7422 } } }
        health_checks:
        - { grpc_health_check: {}, interval: 1s, no_traffic_interval: 1s, timeout: 1s, healthy_threshold: 1, unhealthy_threshold: 1 }
        common_lb_config: { healthy_panic_threshold: { value: 1 } }
        circuit_breakers: { thresholds: [max_retries: 1024] }
        typed_extension_protocol_options:
          envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
            "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
            explicit_http_config: { http2_protocol_options: { max_concurrent_streams: 256 } }
