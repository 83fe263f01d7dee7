{{/* Names, labels and addresses. */}}

{{/*
At most 40 characters, which leaves room for suffixes: StatefulSets and CronJobs may have 52. A release name that had
to be altered gets a hash, so that two releases never share a name.
*/}}
{{- define "leasehold.name" -}}
{{- $name := ternary .Release.Name (printf "%s-leasehold" .Release.Name) (contains "leasehold" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,39}$" $name) -}}
{{- $stem := regexReplaceAll "^([0-9])" ($name | replace "." "-") "r${1}" | trunc 33 | trimAll "-" -}}
{{- $name = printf "%s-%s" $stem (sha256sum .Release.Name | trunc 6) -}}
{{- end -}}
{{- .Values.fullnameOverride | default $name -}}
{{- end }}

{{- define "leasehold.replicas" -}}
{{- .Values.replicas | default (ternary 1 3 (eq .Values.mode "single")) | int -}}
{{- end }}

{{/* Takes (list $ COMPONENT). Free of versions, because selectors and claim templates are immutable. */}}
{{- define "leasehold.selectorLabels" -}}
app.kubernetes.io/name: leasehold
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Takes (list $ COMPONENT). */}}
{{- define "leasehold.labels" -}}
{{- $ := first . -}}
{{ include "leasehold.selectorLabels" . }}
app.kubernetes.io/managed-by: {{ $.Release.Service }}
helm.sh/chart: {{ printf "leasehold-%s" $.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- end }}

{{/* Takes (list $ COMPONENT SUFFIX). The name, namespace and labels of a resource. */}}
{{- define "leasehold.metadata" -}}
{{- $root := first . -}}
name: {{ print (include "leasehold.name" $root) (index . 2) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "leasehold.labels" (initial .) | nindent 2 }}
{{- end }}

{{- define "leasehold.scheme" -}}
{{- ternary "https" "http" .Values.tls.enabled -}}
{{- end }}

{{/* The DNS name of the client Service. */}}
{{- define "leasehold.host" -}}
{{ include "leasehold.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "leasehold.url" -}}
{{ include "leasehold.scheme" . }}://{{ include "leasehold.host" . }}:7420
{{- end }}

{{/* The DNS name of the headless Service. Each member has a name directly below it. */}}
{{- define "leasehold.peerDomain" -}}
{{ include "leasehold.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "leasehold.tlsSecret" -}}
{{- .Values.tls.secretName | default (printf "%s-tls" (include "leasehold.name" .)) -}}
{{- end }}

{{/* Non-empty if members accept service-account tokens. */}}
{{- define "leasehold.acceptsTokens" -}}
{{- if and .Values.auth.enabled .Values.auth.serviceAccounts.enabled }}true{{ end -}}
{{- end }}
