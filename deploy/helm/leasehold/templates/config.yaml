{{- /* A hook Job that registers the chart's API keys, and applies `config` with the roles for backups and metrics. */ -}}
{{- $name := include "leasehold.name" . }}
{{- $config := deepCopy (.Values.config | default dict) }}
{{- $roles := $config.roles | default dict }}
{{- $keys := dict }}
{{- if and .Values.auth.enabled .Values.backup.enabled }}
{{- $principal := printf "jwt:system:serviceaccount:%s:%s-backup" .Release.Namespace $name }}
{{- with .Values.backup.keySecret }}
{{- $principal = "chart-backup" }}
{{- $_ := set $keys $principal . }}
{{- end }}
{{- $rule := dict "verbs" (list "cluster:operate") }}
{{- $_ := set $roles "chart-backup" (dict "rules" (list $rule) "principals" (list $principal)) }}
{{- end }}
{{- if and .Values.auth.enabled .Values.metrics.serviceMonitor.enabled }}
{{- $_ := set $keys "chart-metrics" .Values.metrics.serviceMonitor.keySecret }}
{{- $rule := dict "verbs" (list "cluster:read" "pool:read") }}
{{- $_ := set $roles "chart-metrics" (dict "rules" (list $rule) "principals" (list "chart-metrics")) }}
{{- end }}
{{- $file := dict }}
{{- range $kind, $entries := dict "quotas" $config.quotas "pools" $config.pools "roles" $roles }}
{{- /* apply prunes only the sections that the file has, so an emptied one must stay. */}}
{{- if or $entries $.Values.prunePrefix }}
{{- $_ := set $file $kind ($entries | default dict) }}
{{- end }}
{{- end }}

{{- if $file }}
{{- $volumes := print (include "leasehold.adminVolumes" .) "\n- " (dict "name" "config" "configMap" (dict "name" (print $name "-config")) | toJson) }}
{{- range $principal, $secret := $keys }}
{{- $volumes = print $volumes "\n" (include "leasehold.secretVolume" (list $principal $secret "key")) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "leasehold.metadata" (list . "config" "-config") | nindent 2 }}
  annotations:
    {{- /* Argo CD starts no sync for a change to a hook alone, so the Job's other inputs are repeated here. */}}
    leasehold/job-inputs: {{ list .Values.prunePrefix $keys | toJson | quote }}
data:
  {{- /* JSON, because Helm's YAML writes large integers with an exponent. */}}
  config.json: |
    {{- toPrettyJson $file | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "leasehold.metadata" (list . "config" "-config") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "10"
    helm.sh/hook-delete-policy: before-hook-creation
    argocd.argoproj.io/hook: PostSync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
spec:
  ttlSecondsAfterFinished: 86400
  {{- /* Retries while the cluster is unavailable (exit code 3). A rejected file fails the release at once. */}}
  backoffLimit: 8
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: { operator: In, values: [1, 2] }
  template:
    metadata:
      {{- include "leasehold.jobPodMetadata" (list . "config") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "leasehold.pod" . | nindent 6 }}
      {{- with $keys }}
      initContainers:
        {{- range $principal, $_ := . }}
        - name: {{ $principal }}
          {{- include "leasehold.clientContainer" $ | nindent 10 }}
          args: [access, key, create, {{ $principal }}, --from=/etc/leasehold/{{ $principal }}/key]
          volumeMounts:
            {{- include "leasehold.mounts" $volumes | trim | nindent 12 }}
        {{- end }}
      {{- end }}
      containers:
        - name: apply
          {{- include "leasehold.clientContainer" . | nindent 10 }}
          args:
            - apply
            - /etc/leasehold/config/config.json
            {{- with .Values.prunePrefix }}
            - {{ print "--prune=" . | quote }}
            {{- end }}
          volumeMounts:
            {{- include "leasehold.mounts" $volumes | trim | nindent 12 }}
      volumes:
        {{- trim $volumes | nindent 8 }}
{{- end }}
