{{/* Who the members are, and whether they may create a cluster. */}}

{{/* Takes (list $ ORDINAL). A member's DNS name, in full, so that resolvers skip their search list. */}}
{{- define "leasehold.memberHost" -}}
{{- $root := first . -}}
{{ include "leasehold.name" $root }}-{{ last . }}.{{ include "leasehold.peerDomain" $root }}.{{ $root.Values.clusterDomain }}
{{- end }}

{{/* All members, as NAME=HOST:PORT,... */}}
{{- define "leasehold.members" -}}
{{- range until (include "leasehold.replicas" . | int) -}}
{{ if . }},{{ end }}{{ include "leasehold.name" $ }}-{{ . }}={{ include "leasehold.memberHost" (list $ .) }}:7421
{{- end -}}
{{- end }}

{{/*
The value of --bootstrap. An upgrade sets never, unless it repairs an install in which no member is ready yet.
Even with auto, Raft creates a cluster only if every listed member runs and is empty.
*/}}
{{- define "leasehold.bootstrap" -}}
{{- if .Values.bootstrap -}}
{{ .Values.bootstrap }}
{{- else if .Release.IsInstall -}}
auto
{{- else -}}
{{- $name := include "leasehold.name" . -}}
{{- $before := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-membership") | dig "data" "LEASEHOLD_BOOTSTRAP" "never" -}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 -}}
{{ ternary $before "never" (empty $ready) }}
{{- end -}}
{{- end }}
