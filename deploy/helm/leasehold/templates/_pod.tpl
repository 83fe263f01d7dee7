{{/* What all pods share, and the parts of a Job's pod that runs a client command. */}}

{{/* Fields of every pod spec. With "leasehold.container", they satisfy Pod Security `restricted`. */}}
{{- define "leasehold.pod" -}}
automountServiceAccountToken: false
{{- /* A Service named leasehold would otherwise set LEASEHOLD_PORT and similar variables. */}}
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  seccompProfile:
    type: RuntimeDefault
  fsGroupChangePolicy: OnRootMismatch
  {{- range $field, $id := .Values.podSecurityContext }}
  {{- if not (kindIs "invalid" $id) }}
  {{ $field }}: {{ int64 $id }}
  {{- end }}
  {{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $.Values $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes (list $ COMPONENT). The labels and annotations of a Job's pod. The chart's own labels take precedence. */}}
{{- define "leasehold.jobPodMetadata" -}}
{{- $values := (first .).Values -}}
labels:
  {{- merge (include "leasehold.selectorLabels" . | fromYaml) ($values.jobPodLabels | default dict) | toYaml | nindent 2 }}
{{- with $values.jobPodAnnotations }}
annotations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Fields of every container. */}}
{{- define "leasehold.container" -}}
{{- $image := .Values.image -}}
{{- $version := ternary (print ":" ($image.tag | default .Chart.AppVersion)) (print "@" $image.digest) (empty $image.digest) -}}
image: {{ print $image.repository $version | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Takes (list VOLUME SECRET ENTRY...). A volume with only these entries of a Secret. */}}
{{- define "leasehold.secretVolume" -}}
- name: {{ first . }}
  secret:
    secretName: {{ index . 1 | quote }}
    defaultMode: 288 {{- /* 0440 */}}
    items:
      {{- range slice . 2 }}
      - { key: {{ . }}, path: {{ . }} }
      {{- end }}
{{- end }}

{{/*
Takes a YAML list of volumes, and mounts each at /etc/leasehold/VOLUME. Whole directories are mounted, because a subPath
never sees a renewed file.
*/}}
{{- define "leasehold.mounts" -}}
{{- range fromYamlArray . }}
- { name: {{ .name }}, mountPath: /etc/leasehold/{{ .name }}, readOnly: true }
{{- end }}
{{- end }}

{{/* The volume that verifies the members. It leaves out their private key. */}}
{{- define "leasehold.caVolume" -}}
{{- if .Values.tls.enabled }}
{{ include "leasehold.secretVolume" (list "ca" (include "leasehold.tlsSecret" .) "ca.crt") }}
{{- end }}
{{- end }}

{{/* The volumes of a Job that acts as admin. */}}
{{- define "leasehold.adminVolumes" -}}
{{- include "leasehold.caVolume" . }}
{{- if .Values.auth.enabled }}
{{ include "leasehold.secretVolume" (list "credential" .Values.auth.adminKeySecret "key") }}
{{- end }}
{{- end }}

{{/* Fields of a container that runs a client command. It needs the volumes `ca` and `credential`. */}}
{{- define "leasehold.clientContainer" -}}
{{ include "leasehold.container" . }}
resources:
  requests: { cpu: 100m, memory: 128Mi }
  limits: { memory: 512Mi }
env:
  - { name: LEASEHOLD_URL, value: {{ include "leasehold.url" . | quote }} }
  {{- if .Values.tls.enabled }}
  - { name: LEASEHOLD_CA, value: /etc/leasehold/ca/ca.crt }
  {{- end }}
  {{- if .Values.auth.enabled }}
  - { name: LEASEHOLD_CREDENTIAL_FILE, value: /etc/leasehold/credential/key }
  {{- end }}
{{- end }}
