apiVersion: v1
kind: Service
metadata: {{- include "conclave.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "conclave.serverLabels" . | nindent 4 }}
  ports:
    - { name: https, port: 8200 }
---
apiVersion: v1
kind: Service
metadata: {{- include "conclave.metadata" (list . "-internal") | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other, and be scraped, before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "conclave.serverLabels" . | nindent 4 }}
  ports:
    - { name: https, port: 8200 }
    - { name: cluster, port: 8201 }
{{- if .Values.serviceMonitor.enabled }}
    - { name: metrics, port: 9102 }
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "conclave.metadata" (list . "") | nindent 2 }}
  {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "conclave.labels" . | nindent 6 }}
  endpoints:
    - port: metrics
      path: /v1/sys/metrics
      params: { format: [prometheus] }
      interval: {{ .Values.serviceMonitor.interval }}
      # The alert rules treat each job as one cluster.
      relabelings:
        - { targetLabel: job, replacement: {{ .Release.Namespace }}/{{ include "conclave.name" . }} }
{{- end }}
