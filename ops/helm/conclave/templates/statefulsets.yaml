{{- $name := include "conclave.name" . }}
{{- $server := .Values.server }}
{{- $topology := .Values.topology | default dict }}
{{- $claims := dict }}
{{- if eq (include "conclave.profile" .) "complete" }}
{{- /* `--reuse-values` of an older release lacks these defaults. */}}
{{- $claims = dict "audit" (merge dict (.Values.audit | default dict) (dict "size" "2Gi")) "backups" (merge dict (.Values.backups | default dict) (dict "size" "10Gi")) }}
{{- end }}
{{- $initTokenFile := include "conclave.initTokenFile" . }}
{{- $resources := deepCopy ($server.resources | default dict) }}
{{- /* A default limit in values.yaml would be invalid beside a larger request. */}}
{{- if eq (dig "requests" "memory" "" $resources | toString) "256Mi" }}
{{- $resources = merge $resources (dict "limits" (dict "memory" "2Gi")) }}
{{- end }}
{{- /* Only a new node needs the list of voters, so scaling restarts no other pod. */}}
{{- $config := regexReplaceAll `\s*retry_join \{[^}]*\}` (include (print .Template.BasePath "/config.yaml") .) "" }}
{{- /* An empty StatefulSet is kept: its size tells the cluster to remove the last replica. */}}
{{- range $role, $count := dict "voter" .Values.voters "replica" .Values.readReplicas }}
{{- $isVoter := eq $role "voter" }}
{{- $labels := set (include "conclave.serverLabels" $ | fromYaml) "conclave/role" $role }}
{{- $region := ternary "" $topology.replicaRegion $isVoter | default $topology.region }}
{{- $nodeSelector := deepCopy ($server.nodeSelector | default dict) }}
{{- if $topology.replicaRegion }}
{{- $_ := set $nodeSelector "topology.kubernetes.io/region" (required "topology.replicaRegion needs topology.region" $region | toString) }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "conclave.metadata" (list $ (ternary "" "-replica" $isVoter)) | nindent 2 }}
spec:
  replicas: {{ int $count }}
  serviceName: {{ $name }}-internal
  # No node is ready until a quorum runs.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ merge dict $labels $server.podLabels | toJson }}
      annotations:
        checksum/config: {{ sha256sum $config | quote }}
        {{- with $server.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      # A voter delays its stop by up to five minutes while the quorum needs it, and a leader
      # by up to another minute for its outside calls.
      terminationGracePeriodSeconds: 365
      securityContext: {{ include "conclave.podSecurityContext" $ }}
      imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
      nodeSelector: {{ toJson $nodeSelector }}
      tolerations: {{ toJson $server.tolerations }}
      priorityClassName: {{ quote $server.priorityClassName }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: {{ toJson $labels }} }
      {{- if and $isVoter $server.antiAffinity }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: {{ toJson $labels }} }
      {{- end }}
      {{- with $server.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: conclave
          {{- include "conclave.container" $ | nindent 10 }}
          command: [conclaved, server, --config=/vault/config/conclave.hcl]
          env:
            - name: CONCLAVE_RAFT_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: CONCLAVE_API_ADDR
              value: https://$(CONCLAVE_RAFT_NODE_ID).{{ include "conclave.domain" $ }}:8200
            - name: CONCLAVE_CLUSTER_ADDR
              value: https://$(CONCLAVE_RAFT_NODE_ID).{{ include "conclave.domain" $ }}:8201
            - name: CONCLAVE_RAFT_RETRY_JOIN_AS_NON_VOTER
              value: {{ not $isVoter | quote }}
            - name: CONCLAVE_RAFT_REGION
              {{- if $region }}
              value: {{ quote $region }}
              {{- else }}
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/region']" } }
              {{- end }}
            {{- if $topology.redundancyZones }}
            - name: CONCLAVE_RAFT_ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            - { name: CONCLAVE_STATEFUL_SETS, value: "{{ $name }},{{ $name }}-replica" }
            {{- if $initTokenFile }}
            - { name: CONCLAVE_CLUSTER_RECORD, value: {{ $name }}-cluster }
            {{- end }}
            # For `kubectl exec`.
            {{- with $initTokenFile }}
            - { name: CONCLAVE_INIT_TOKEN_FILE, value: {{ . }} }
            {{- end }}
            - { name: CONCLAVE_ADDR, value: $(CONCLAVE_API_ADDR) }
            - { name: CONCLAVE_CACERT, value: /vault/tls/ca.crt }
            - { name: HOME, value: /home/vault }
            # Backups are staged in temporary files, and the root file system is read-only.
            - { name: TMPDIR, value: /vault/tmp }
            {{- with $server.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: https, containerPort: 8200 }
            - { name: cluster, containerPort: 8201 }
            {{- if $.Values.serviceMonitor.enabled }}
            - { name: metrics, containerPort: 9102 }
            {{- end }}
          # Ready means that the next voter may stop.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: "/v1/sys/health?standbyok=true" }
            periodSeconds: 5
            timeoutSeconds: 3
          # A restart does not help a node that is sealed or has no quorum, so these accept both.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /v1/sys/seal-status }
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /v1/sys/seal-status }
            timeoutSeconds: 5
            failureThreshold: 6
          # Keep serving until the Service has stopped sending connections.
          lifecycle:
            preStop: { sleep: { seconds: 5 } }
          resources: {{ toJson $resources }}
          volumeMounts:
            - { name: data, mountPath: /vault/data }
            {{- range $use, $_ := $claims }}
            - { name: local-{{ $use }}, mountPath: /vault/local/{{ $use }} }
            {{- end }}
            - { name: config, mountPath: /vault/config }
            - { name: tls, mountPath: /vault/tls }
            - { name: tmp, mountPath: /vault/tmp }
            - { name: home, mountPath: /home/vault }
            {{- if not $.Values.seal.config }}
            - { name: seal, mountPath: /vault/seal }
            {{- end }}
            {{- with $server.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: config, configMap: { name: {{ $name }} } }
        - { name: tls, secret: { secretName: {{ include "conclave.tlsSecret" $ }} } }
        - { name: tmp, emptyDir: {} }
        - { name: home, emptyDir: { medium: Memory } }
        {{- if not $.Values.seal.config }}
        - { name: seal, secret: { secretName: {{ include "conclave.sealSecret" $ }} } }
        {{- end }}
        {{- with $server.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $server.storage.size }} } }
        {{- with $server.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
    {{- range $use, $claim := $claims }}
    - metadata: { name: local-{{ $use }} }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: {{ $claim.size }} } }
        {{- with $claim.className | default $server.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
    {{- end }}
{{- if gt (int $count) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "conclave.metadata" (list $ (print "-" $role)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $labels }}
{{- end }}
{{- end }}
