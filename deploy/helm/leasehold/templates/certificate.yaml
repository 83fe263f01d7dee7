{{- if .Values.tls.certManager.issuerRef.name }}
{{- $host := include "leasehold.host" . }}
{{- $peers := print "*." (include "leasehold.peerDomain" .) }}
{{- $name := include "leasehold.name" . }}
{{- $names := list $name (print $name "." .Release.Namespace) $host (print $host "." .Values.clusterDomain) }}
{{- $names = concat $names (list $peers (print $peers "." .Values.clusterDomain)) (.Values.tls.certManager.extraDnsNames | default list) }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "leasehold.metadata" (list . "member" "") | nindent 2 }}
spec:
  secretName: {{ include "leasehold.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.certManager.issuerRef }}
  dnsNames:
    {{- uniq $names | toYaml | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
{{- end }}
