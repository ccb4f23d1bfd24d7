{{- $name := include "conclave.name" . }}
{{- $global := printf "%s:%s" $name .Release.Namespace }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "conclave.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.server.serviceAccountAnnotations }}
{{- if .Values.initialize.enabled }}
---
# Anyone who can create a token for this account can log in as an administrator.
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "conclave.metadata" (list . "-admin") | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}
rules:
  - { apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create] }
  # For namespace selectors and alias metadata.
  - { apiGroups: [""], resources: [namespaces, serviceaccounts], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $global }}
subjects: {{ toJson $subjects }}
---
# The nodes remove the members whose pods are scaled away.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "conclave.metadata" (list . "-scale") | nindent 2 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets/scale]
    resourceNames: [{{ $name }}, {{ $name }}-replica]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "conclave.metadata" (list . "-scale") | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-scale }
subjects: {{ toJson $subjects }}
{{- range .Values.secretsEngine.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: { name: {{ quote $global }}, namespace: {{ quote . }} }
rules:
  - { apiGroups: [""], resources: [serviceaccounts], verbs: [create, get, delete] }
  - { apiGroups: [""], resources: [serviceaccounts/token], verbs: [create] }
  - { apiGroups: [rbac.authorization.k8s.io], resources: [roles, rolebindings], verbs: [create, get, delete] }
  - { apiGroups: [rbac.authorization.k8s.io], resources: [roles, clusterroles], verbs: [bind, escalate] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: { name: {{ quote $global }}, namespace: {{ quote . }} }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $global }} }
subjects: {{ toJson $subjects }}
{{- end }}
