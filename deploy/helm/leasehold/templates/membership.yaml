{{- /* Members read these when they start. They are outside the pod template, so that changing them restarts no member. */ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "leasehold.metadata" (list . "member" "-membership") | nindent 2 }}
data:
  LEASEHOLD_BOOTSTRAP: {{ include "leasehold.bootstrap" . }}
  {{- if eq .Values.mode "raft" }}
  LEASEHOLD_CLUSTER: {{ include "leasehold.members" . | quote }}
  {{- end }}
