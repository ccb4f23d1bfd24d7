{{/* Short enough for the suffixes of StatefulSets and their revision labels. */}}
{{- define "conclave.name" -}}
{{- ternary .Release.Name (printf "%s-conclave" .Release.Name) (contains "conclave" .Release.Name) | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{- define "conclave.host" -}}
{{ include "conclave.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain below which each node has its own name. */}}
{{- define "conclave.domain" -}}
{{ include "conclave.name" . }}-internal.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "conclave.labels" -}}
app.kubernetes.io/name: conclave
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "conclave.serverLabels" -}}
{{ include "conclave.labels" . }}
app.kubernetes.io/component: server
{{- end }}

{{/* Takes the root context and a suffix for the name. */}}
{{- define "conclave.metadata" -}}
{{- $root := first . -}}
name: {{ include "conclave.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels: {{- include "conclave.labels" $root | nindent 2 }}
{{- end }}

{{- define "conclave.image" -}}
{{ required "set image.repository to where you pushed the image" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "conclave.container" -}}
image: {{ include "conclave.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{- define "conclave.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext | default dict -}}
{{- if or .Values.openshift (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
{{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{ toJson $context }}
{{- end }}

{{- define "conclave.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "conclave.name" .)) }}
{{- end }}

{{- define "conclave.sealSecret" -}}
{{ .Values.seal.existingSecret | default (printf "%s-seal" (include "conclave.name" .)) }}
{{- end }}

{{/* The data of a TLS Secret: what the cluster already has, or a new CA and certificate. */}}
{{- define "conclave.certificate" -}}
{{- with (lookup "v1" "Secret" .namespace .secret).data -}}
{{ toYaml . }}
{{- else -}}
{{- $ca := genCA "Conclave CA" 3650 -}}
{{- $leaf := genSignedCert "Conclave" (list "127.0.0.1") .hosts 3650 $ca -}}
ca.crt: {{ b64enc $ca.Cert }}
tls.crt: {{ b64enc $leaf.Cert }}
tls.key: {{ b64enc $leaf.Key }}
{{- end }}
{{- end }}
