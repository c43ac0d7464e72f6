{{- $name := include "trivium.name" . }}
{{- $scheme := include "trivium.scheme" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "trivium.labels" . | nindent 4 }}
  annotations:
    # The size of the cluster, which `kubectl scale` does not change; see shrink.yaml.
    trivium-mq.github.io/replicas: {{ .Values.replicas | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No node is ready until a quorum has started.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  ordinals:
    start: 1
  selector:
    matchLabels: {{- include "trivium.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "trivium.labels" . | nindent 8 }}
      annotations:
        {{- /* The seeds depend on the number of replicas, and a running node does not need them. */}}
        {{- $config := include "trivium.config" . | fromYaml }}
        {{- $_ := unset $config.cluster "join" }}
        checksum/config: {{ print (toYaml $config) .Values.definitions.json (include "trivium.createsMonitoringUser" .) | sha256sum }}
        {{- $scrape := dict "prometheus.io/scrape" (not .Values.serviceMonitor.enabled | toString) "prometheus.io/scheme" $scheme "prometheus.io/port" (include "trivium.httpPort" .) }}
        {{- mergeOverwrite $scrape .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "trivium.selector" . | nindent 20 }}
        {{- end }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "trivium.selector" . | nindent 14 }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- if .Values.restore.backup }}
      initContainers:
        - name: restore
          image: {{ include "trivium.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [restore, --config, /etc/trivium/config/trivium.yaml, --if-empty, {{ if .Values.restore.acceptLoss }}--accept-loss, {{ end }}--backup, {{ .Values.restore.backup | quote }}]
          envFrom: {{ include "trivium.envFrom" . }}
          env: {{- toYaml .Values.extraEnv | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trivium}
            - {name: config, mountPath: /etc/trivium/config}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- end }}
      containers:
        - name: trivium
          image: {{ include "trivium.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          envFrom: {{ include "trivium.envFrom" . }}
          env:
            - name: TRIVIUM_CONFIG
              value: /etc/trivium/config/trivium.yaml
            - name: TRIVIUM_ADMIN_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "trivium.adminSecret" . }}
                  key: password
            - name: TRIVIUM_NODE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # A removed node stays out while its pod exists, and joins again in a new pod.
            - name: TRIVIUM_CLUSTER_INSTANCE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.uid
            - name: TRIVIUM_CLUSTER_ADVERTISE
              value: {{ $name }}-$(TRIVIUM_NODE_ID).{{ include "trivium.domain" . }}:7420
            {{- if .Values.zones.enabled }}
            - name: TRIVIUM_NODE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: {{ .Values.zones.fieldPath | default "metadata.labels['topology.kubernetes.io/zone']" }}
            {{- end }}
            {{- with .Values.externalKafka.address }}
            - name: TRIVIUM_KAFKA_EXTERNAL_ADVERTISE
              value: {{ replace "{id}" "$(TRIVIUM_NODE_ID)" . | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range $name, $port := include "trivium.ports" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
          # There is no liveness probe: a restart does not help a node that replays its log or waits for peers.
          readinessProbe:
            httpGet: {path: /health/ready, port: {{ $scheme }}, scheme: {{ upper $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trivium}
            - {name: config, mountPath: /etc/trivium/config}
            # The Secret has the keys of all nodes, so only this node's files are mounted.
            - {name: certs, mountPath: /etc/trivium/certs/ca.pem, subPath: ca.pem}
            - {name: certs, mountPath: /etc/trivium/certs/node.pem, subPathExpr: $(TRIVIUM_NODE_ID).pem}
            - {name: certs, mountPath: /etc/trivium/certs/node-key.pem, subPathExpr: $(TRIVIUM_NODE_ID)-key.pem}
            {{- if .Values.tls.existingSecret }}
            - {name: tls, mountPath: /etc/trivium/tls}
            {{- end }}
            {{- if include "trivium.definitionsSecret" . }}
            - {name: definitions, mountPath: /etc/trivium/definitions}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: certs
          secret: {secretName: {{ .Values.cluster.existingSecret | default (print $name "-certs") }}, defaultMode: 0440}
        {{- with .Values.tls.existingSecret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with include "trivium.definitionsSecret" . }}
        - name: definitions
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "trivium.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "trivium.selector" . | nindent 6 }}
{{- end }}
