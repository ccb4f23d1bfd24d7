{{- if not (or .Values.seal.existingSecret .Values.seal.config) }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace (include "conclave.sealSecret" .) }}
apiVersion: v1
kind: Secret
metadata: {{- include "conclave.metadata" (list . "-seal") | nindent 2 }}
  # The volumes outlive the release, and cannot be decrypted without this key.
  annotations: { helm.sh/resource-policy: keep }
# Tools that render the chart without access to the cluster would otherwise replace the key.
immutable: true
data:
  key: {{ dig "data" "key" (randBytes 32 | b64enc) $existing }}
{{- end }}
{{- if not .Values.tls.existingSecret }}
{{- $name := include "conclave.name" . }}
{{- $host := include "conclave.host" . }}
{{- $hosts := list "localhost" $name (trimSuffix ".svc" $host) $host (printf "%s.cluster.local" $host) (printf "*.%s" (include "conclave.domain" .)) }}
---
apiVersion: v1
kind: Secret
metadata: {{- include "conclave.metadata" (list . "-tls") | nindent 2 }}
  # Running agents and other clients trust this CA, also after a reinstallation.
  annotations: { helm.sh/resource-policy: keep }
type: kubernetes.io/tls
data: {{- include "conclave.certificate" (dict "namespace" .Release.Namespace "secret" (include "conclave.tlsSecret" .) "hosts" (concat $hosts .Values.tls.extraNames)) | nindent 2 }}
{{- end }}
