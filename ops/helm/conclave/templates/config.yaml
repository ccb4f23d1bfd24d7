{{- $name := include "conclave.name" . }}
{{- if not (has (int .Values.voters) (list 1 3 5 7)) }}
{{- fail "voters must be 1, 3, 5 or 7" }}
{{- end }}
{{- $isComplete := eq (include "conclave.profile" .) "complete" }}
{{- $safeguards := kindIs "invalid" .Values.initialize.safeguards | ternary $isComplete .Values.initialize.safeguards }}
{{- if not (kindIs "bool" $safeguards) }}
{{- fail "initialize.safeguards must be true, false or null" }}
{{- end }}
{{- $shares := .Values.initialize.recoveryShares | default dict }}
{{- if and $shares.pgpKeys (not .Values.initialize.enabled) }}
{{- fail "initialize.recoveryShares needs initialize.enabled" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata: {{- include "conclave.metadata" (list . "") | nindent 2 }}
data:
  conclave.hcl: |
    cluster_name = "{{ $name }}"
    {{- with include "conclave.initTokenFile" . }}
    init_token_file = "{{ . }}"
    {{- end }}
    {{- if and $safeguards (not .Values.initialize.enabled) }}
    init_safeguards = true
    {{- end }}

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
    {{- if $isComplete }}

    audit "file" "local-volume" {
      options {
        file_path        = "/vault/local/audit/audit.log"
        rotate_bytes     = {{ include "conclave.auditFileBytes" . }}
        rotate_max_files = 9
        rotate_min_age   = "7d"
      }
    }

    backup "local-hourly" {
      interval     = "1h"
      retain       = 24
      thin_out     = true
      storage_type = "local"
      path_prefix  = "/vault/local/backups"
    }

    backup "local-daily" {
      interval     = "24h"
      retain       = 30
      thin_out     = true
      storage_type = "local"
      path_prefix  = "/vault/local/backups"
    }
    {{- end }}
    {{- if .Values.initialize.enabled }}

    initialize "chart" {
      {{- if $safeguards }}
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
      {{- with $shares.pgpKeys }}
      request "recovery_shares" {
        operation = "update"
        path      = "sys/rotate/recovery/init"
        data = {
          secret_shares    = {{ len . }}
          secret_threshold = {{ $shares.threshold | default (add1 (div (len .) 2)) | int }}
          pgp_keys         = [{{ range . }}{{ nospace . | quote }}, {{ end }}]
          backup           = true
        }
      }
      {{- end }}
      {{- .Values.initialize.extraRequests | nindent 4 }}
    }
    {{- end }}
    {{- .Values.server.extraConfig | nindent 4 }}
