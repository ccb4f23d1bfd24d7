{{- if .Values.injector.enabled }}
{{- $name := printf "%s-injector" (include "conclave.name" .) }}
{{- $host := printf "%s.%s.svc" $name .Release.Namespace }}
{{- $metadata := include "conclave.metadata" (list . "-injector") | nindent 2 }}
{{- $labels := set (include "conclave.labels" . | fromYaml) "app.kubernetes.io/component" "injector" | toJson }}
{{- $tls := include "conclave.certificate" (dict "namespace" .Release.Namespace "secret" $name "hosts" (list $host)) | fromYaml }}
{{- $port := .Values.injector.port | default 8080 | int }}
{{- $context := include "conclave.podSecurityContext" . | fromJson }}
{{- /* Where the platform assigns the IDs, it does so for the agents too. */}}
{{- $defaults := hasKey $context "runAsUser" | ternary dict (dict "agent-run-as-user" "" "agent-run-as-group" "") }}
{{- range $key, $value := .Values.injector.agentDefaults }}
{{- $_ := set $defaults $key $value }}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {{- $metadata }}
type: kubernetes.io/tls
data: {{ toJson $tls }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- $metadata }}
spec:
  replicas: {{ .Values.injector.replicas }}
  {{- if .Values.injector.hostNetwork }}
  # A new pod may need the port of an old one.
  strategy:
    rollingUpdate: { maxSurge: 0, maxUnavailable: 1 }
  {{- end }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      hostNetwork: {{ .Values.injector.hostNetwork | default false }}
      nodeSelector: {{ toJson .Values.injector.nodeSelector }}
      tolerations: {{ toJson .Values.injector.tolerations }}
      priorityClassName: {{ .Values.injector.priorityClassName | default "" | quote }}
      securityContext: {{ toJson $context }}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      containers:
        - name: injector
          {{- include "conclave.container" . | nindent 10 }}
          command: [conclave, injector]
          args:
            - -listen={{ .Values.server.listenHost }}:{{ $port }}
            - -tls-cert-file=/vault/tls/tls.crt
            - -tls-key-file=/vault/tls/tls.key
            - -image={{ include "conclave.image" . }}
            - -server-address=https://{{ include "conclave.host" . }}:8200
            - -server-ca-file=/vault/ca/ca.crt
            {{- range $key, $value := $defaults }}
            {{- /* JSON prints a large ID without an exponent. */}}
            - {{ printf "-annotation=%s=%s" $key (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          ports:
            - { name: https, containerPort: {{ $port }} }
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /health/ready }
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          resources: {{ toJson .Values.injector.resources }}
          volumeMounts:
            - { name: tls, mountPath: /vault/tls }
            - { name: ca, mountPath: /vault/ca }
      volumes:
        - { name: tls, secret: { secretName: {{ $name }} } }
        - name: ca
          secret:
            secretName: {{ include "conclave.tlsSecret" . }}
            items: [{ key: ca.crt, path: ca.crt }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- $metadata }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
---
apiVersion: v1
kind: Service
metadata: {{- $metadata }}
spec:
  selector: {{ $labels }}
  ports:
    - { name: https, port: 443, targetPort: https }
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ $host }}
webhooks:
  - name: {{ $host }}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: {{ .Values.injector.failurePolicy }}
    namespaceSelector: {{ toJson .Values.injector.namespaceSelector }}
    matchConditions:
      - name: annotated
        expression: has(object.metadata.annotations) && 'vault.hashicorp.com/agent-inject' in object.metadata.annotations
    rules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE] }
    clientConfig:
      caBundle: {{ get $tls "ca.crt" }}
      service: { name: {{ $name }}, namespace: {{ quote .Release.Namespace }}, path: /mutate }
{{- end }}
