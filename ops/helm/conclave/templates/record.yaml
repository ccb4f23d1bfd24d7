{{- if include "conclave.initTokenFile" . }}
{{- $name := include "conclave.name" . }}
# The leader adds `cluster_id`. Nodes that have lost their volumes then refuse to create an empty cluster.
apiVersion: v1
kind: ConfigMap
metadata: {{- include "conclave.metadata" (list . "-cluster") | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "conclave.metadata" (list . "-cluster") | nindent 2 }}
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-cluster]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "conclave.metadata" (list . "-cluster") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-cluster }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
