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

{{/*
The profile, `complete` or `minimal`. It decides a StatefulSet's volume claims, which cannot change, so
it follows what exists. Without access to the cluster, every render looks like an installation, and
only the value can say that it is one.
*/}}
{{- define "conclave.profile" -}}
{{- $name := include "conclave.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $chosen := .Values.profile | default "" | toString -}}
{{- if not (has $chosen (list "" "complete" "minimal")) -}}
  {{- fail "profile must be complete, minimal or empty" -}}
{{- end -}}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- if $set -}}
  {{- $current := "minimal" -}}
  {{- range $set.spec.volumeClaimTemplates -}}
    {{- if eq .metadata.name "local-backups" }}{{ $current = "complete" }}{{ end -}}
  {{- end -}}
  {{- if and $chosen (ne $chosen $current) -}}
    {{- fail (printf "this release has the profile %s, and a StatefulSet's volumes cannot change; first run `kubectl -n %s delete statefulset %s %s-replica --cascade=orphan`, which keeps the pods and their data" $current $namespace $name $name) -}}
  {{- end -}}
  {{- $current -}}
{{- else if $chosen -}}
  {{- $chosen -}}
{{- else if lookup "v1" "PersistentVolumeClaim" $namespace (printf "local-backups-%s-0" $name) -}}
  complete
{{- else if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-0" $name) -}}
  minimal
{{- else if and .Release.IsInstall (lookup "v1" "Namespace" "" "default") -}}
  complete
{{- else -}}
  minimal
{{- end -}}
{{- end }}

{{/* The size of each of the audit log's ten files: 100 MB for every 2 GiB of its volume. */}}
{{- define "conclave.auditFileBytes" -}}
{{- $size := (.Values.audit | default dict).size | default "2Gi" | toString -}}
{{- $units := dict "M" 1e6 "G" 1e9 "T" 1e12 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $number := regexFind "^[0-9.]+" $size -}}
{{- $bytes := mulf $number (get $units (trimPrefix $number $size)) -}}
{{- if lt $bytes 1e7 -}}
  {{- fail "audit.size must be at least 10M, with a unit such as Mi or Gi" -}}
{{- end -}}
{{- divf (mulf $bytes 1e8) 2147483648 | int64 -}}
{{- end }}

{{/* The nodes' `init_token_file`. It is empty where `operator init` has worked without a token. */}}
{{- define "conclave.initTokenFile" -}}
{{- if or .Values.initialize.enabled (eq (include "conclave.profile" .) "complete") -}}
/home/vault/init-token
{{- end -}}
{{- end }}
