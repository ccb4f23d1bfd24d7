{{- $name := include "conclave.name" . }}
{{- if not (has (int .Values.voters) (list 1 3 5 7)) }}
{{- fail "voters must be 1, 3, 5 or 7" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "conclave.metadata" (list . "") | nindent 2 }}
data:
  conclave.hcl: |
    cluster_name = "{{ $name }}"

    listener "tcp" {
      address         = "{{ .Values.server.listenHost }}:8200"
      cluster_address = "{{ .Values.server.listenHost }}:8201"
      tls_cert_file   = "/vault/tls/tls.crt"
      tls_key_file    = "/vault/tls/tls.key"
    }
    {{- if .Values.serviceMonitor.enabled }}

    listener "tcp" {
      address     = "{{ .Values.server.listenHost }}:9102"
      tls_disable = true
      telemetry {
        metrics_only                   = true
        unauthenticated_metrics_access = true
      }
    }
    {{- end }}

    storage "raft" {
      path = "/vault/data/raft"
      {{- range until (int .Values.voters) }}
      {{- $host := printf "%s-%d.%s" $name . (include "conclave.domain" $) }}
      retry_join {
        leader_api_addr     = "https://{{ $host }}:8200"
        leader_cluster_addr = "{{ $host }}:8201"
      }
      {{- end }}
    }
    {{ .Values.seal.config | default `seal "static" { key_file = "/vault/seal/key" }` | nindent 4 }}
    {{- if .Values.initialize.enabled }}

    initialize "chart" {
      {{- if .Values.initialize.safeguards }}
      request "safeguards" {
        operation = "update"
        path      = "sys/config/safeguards"
        data      = { enabled = true }
      }
      {{- end }}
      request "enable_login" {
        operation = "update"
        path      = "sys/auth/kubernetes"
        data      = { type = "kubernetes" }
      }
      request "configure_login" {
        operation = "update"
        path      = "auth/kubernetes/config"
        data      = { kubernetes_host = "https://kubernetes.default.svc" }
      }
      request "admin_policy" {
        operation = "update"
        path      = "sys/policies/acl/admin"
        data = {
          policy = {{ `path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "scan", "sudo"] }` | quote }}
        }
      }
      request "admin_role" {
        operation = "update"
        path      = "auth/kubernetes/role/admin"
        data = {
          bound_service_account_names      = "{{ $name }}-admin"
          bound_service_account_namespaces = "{{ .Release.Namespace }}"
          audience                         = "conclave"
          token_policies                   = "admin"
          token_ttl                        = "1h"
        }
      }
      request "enable_kv" {
        operation = "update"
        path      = "sys/mounts/secret"
        data      = { type = "kv-v2" }
      }
      {{- .Values.initialize.extraRequests | nindent 4 }}
    }
    {{- end }}
    {{- .Values.server.extraConfig | nindent 4 }}
