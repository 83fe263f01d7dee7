{{- /*
Records that the cluster exists, in the ConfigMap NAME-bootstrapped. The chart does not render that one, so no sync,
rollback or replace can undo it. The Job is no hook, so that it runs with every tool, as soon as one member is ready.
*/ -}}
{{- define "leasehold.bootstrapSpec" -}}
{{- $name := include "leasehold.name" . -}}
{{- $volumes := include "leasehold.apiServerVolume" . -}}
{{- /* The script retries by itself, so only evictions count. */ -}}
backoffLimit: 100
template:
  metadata:
    {{- include "leasehold.jobPodMetadata" (list . "bootstrap") | nindent 4 }}
  spec:
    restartPolicy: Never
    serviceAccountName: {{ $name }}-bootstrap
    {{- include "leasehold.pod" . | nindent 4 }}
    containers:
      - name: bootstrap
        {{- include "leasehold.jobContainer" . | nindent 8 }}
        command: [node, --input-type=module, --eval]
        args: [{{ .Files.Get "files/record-bootstrap.mjs" | toJson }}]
        env:
          - { name: API_URL, value: "https://kubernetes.default.svc" }
          - { name: NODE_EXTRA_CA_CERTS, value: /etc/leasehold/kubernetes/ca.crt }
          - { name: TOKEN_FILE, value: /etc/leasehold/kubernetes/token }
          - { name: NAMESPACE, value: {{ quote .Release.Namespace }} }
          - { name: NAME, value: {{ quote $name }} }
        volumeMounts: {{ include "leasehold.mounts" $volumes | fromYamlArray | toJson }}
    volumes: {{ fromYamlArray $volumes | toJson }}
{{- end }}

{{- if not (include "leasehold.bootstrap" .) }}
{{- $name := include "leasehold.name" . }}
{{- $metadata := include "leasehold.metadata" (list . "bootstrap" "-bootstrap") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-membership], verbs: [get] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-bootstrapped], verbs: [create, patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-bootstrap }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-bootstrap, namespace: {{ quote .Release.Namespace }} }
---
{{- $spec := include "leasehold.bootstrapSpec" . }}
{{- $suffix := print "-bootstrap-" (print .Release.Revision $spec | sha256sum | trunc 6) }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "leasehold.metadata" (list . "bootstrap" $suffix) | nindent 2 }}
spec:
  {{- $spec | nindent 2 }}
{{- end }}
