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
  {{- include "leasehold.mergedLabels" (list (first .) $values.jobPodLabels (last .)) | nindent 2 }}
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

{{/* The pod's own token for the API server, and the CA that verifies that server. */}}
{{- define "leasehold.apiServerVolume" -}}
- name: kubernetes
  projected:
    sources:
      - serviceAccountToken: { path: token, expirationSeconds: 3600 }
      - configMap:
          name: kube-root-ca.crt
          items:
            - { key: ca.crt, path: ca.crt }
{{- end }}

{{/* Fields of every container of a Job. A namespace that needs a CPU limit for members needs one for Jobs too. */}}
{{- define "leasehold.jobContainer" -}}
{{- $resources := dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "memory" "512Mi") -}}
{{- with .Values.resources.cpuLimit }}
{{- $_ := set $resources.limits "cpu" (toString .) }}
{{- end -}}
{{ include "leasehold.container" . }}
resources: {{ mergeOverwrite $resources (.Values.jobResources | default dict) | toJson }}
{{- end }}

{{/* Fields of a container that runs a client command. It needs the volumes `ca` and `credential`. */}}
{{- define "leasehold.clientContainer" -}}
{{ include "leasehold.jobContainer" . }}
env:
  - { name: LEASEHOLD_URL, value: {{ include "leasehold.url" . | quote }} }
  {{- if .Values.tls.enabled }}
  - { name: LEASEHOLD_CA, value: /etc/leasehold/ca/ca.crt }
  {{- end }}
  {{- if .Values.auth.enabled }}
  - { name: LEASEHOLD_CREDENTIAL_FILE, value: /etc/leasehold/credential/key }
  {{- end }}
{{- end }}
