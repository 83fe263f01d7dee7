{{- /* Scheduled backups to a volume. Their credential can operate the cluster, but cannot write leases, quotas or roles. */ -}}
{{- define "leasehold.backupVolumes" -}}
{{- include "leasehold.caVolume" . }}
{{- if .Values.backup.keySecret }}
{{ include "leasehold.secretVolume" (list "credential" .Values.backup.keySecret "key") }}
{{- else if .Values.auth.enabled }}
- name: credential
  projected:
    sources:
      - serviceAccountToken:
          path: key
          audience: {{ quote .Values.auth.serviceAccounts.audience }}
          expirationSeconds: 3600
{{- end }}
{{- end }}

{{/* Takes (list $ ARG...). The template of a pod that runs this command with the backup volume. */}}
{{- define "leasehold.backupPod" -}}
{{- $root := first . -}}
{{- $name := print (include "leasehold.name" $root) "-backup" -}}
{{- $volumes := include "leasehold.backupVolumes" $root -}}
metadata:
  {{- include "leasehold.jobPodMetadata" (list $root "backup") | nindent 2 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name }}
  {{- include "leasehold.pod" $root | nindent 2 }}
  containers:
    - name: backup
      {{- include "leasehold.clientContainer" $root | nindent 6 }}
      args: {{ rest . | toJson }}
      volumeMounts:
        - { name: backups, mountPath: /backups }
        {{- include "leasehold.mounts" $volumes | trim | nindent 8 }}
  volumes:
    - name: backups
      persistentVolumeClaim:
        claimName: {{ $root.Values.backup.existingClaim | default $name | quote }}
    {{- trim $volumes | nindent 4 }}
{{- end }}

{{- if .Values.backup.enabled }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "leasehold.metadata" (list . "backup" "-backup") | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "leasehold.metadata" (list . "backup" "-backup") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  jobTemplate:
    spec:
      backoffLimit: 3
      {{- /* A backup that hangs would otherwise block all later ones. */}}
      activeDeadlineSeconds: 3600
      template:
        {{- include "leasehold.backupPod" (list . "backup" "/backups" (printf "--keep=%d" (int .Values.backup.keep))) | nindent 8 }}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "leasehold.metadata" (list . "backup" "-backup") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
    {{- /* Argo CD and Flux prune a claim that is no longer rendered, whatever Helm's annotation says. */}}
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    argocd.argoproj.io/compare-options: IgnoreExtraneous
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.backup.size }}
---
{{- /*
Most storage classes bind a claim only once a pod uses it, and `helm --wait` waits for that. This Job uses it at once.
A Job's pod template is immutable, so its hash is part of the name.
*/}}
{{- $pod := include "leasehold.backupPod" (list . "version") }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "leasehold.metadata" (list . "backup" (print "-bind-" (sha256sum $pod | trunc 8))) | nindent 2 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
