{{- /* Resources of the Prometheus operator. Each release is its own scrape job, and its rules see only that job. */ -}}
{{- $job := printf "%s/%s" .Release.Namespace (include "leasehold.name" .) }}
{{- $metadata := include "leasehold.metadata" (list . "metrics" "") | fromYaml }}
{{- $_ := set $metadata "labels" (merge (.Values.metrics.labels | default dict | deepCopy) $metadata.labels) }}

{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- /* Only one of the two Services, or every member would be scraped twice. */}}
  selector:
    matchLabels:
      {{- include "leasehold.scrapeLabels" . | nindent 6 }}
  endpoints:
    - port: client
      path: /metrics
      scheme: {{ include "leasehold.scheme" . }}
      interval: {{ .Values.metrics.serviceMonitor.interval }}
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ include "leasehold.host" . }}
        ca:
          secret: { name: {{ include "leasehold.tlsSecret" . | quote }}, key: ca.crt }
      {{- end }}
      {{- if .Values.auth.enabled }}
      authorization:
        credentials: { name: {{ quote .Values.metrics.serviceMonitor.keySecret }}, key: key }
      {{- end }}
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ quote $job }} }
        {{- /* A pod's address changes at each restart, which would start new series. */}}
        - { action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name] }
{{- end }}

{{- if .Values.metrics.rules.enabled }}
{{- $matcher := printf "job=%q" $job }}
{{- $rules := .Files.Get "files/alerts.yaml" | fromYaml }}
{{- range $rules.groups }}
{{- range .rules }}
{{- $expr := replace "job=\"leasehold\"" $matcher .expr | replace "job!=\"\"" $matcher }}
{{- $expr = regexReplaceAll "\\b(leasehold|nodejs|process)_\\w+" $expr (printf "${0}{%s}" $matcher) }}
{{- $_ := set . "expr" (replace (print $matcher "}{") (print $matcher ",") $expr) }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  {{- toYaml $rules | nindent 2 }}
{{- end }}
