{{- /*
Removes surplus nodes from the cluster before their pods are deleted. If it fails, so does the upgrade,
and all pods stay. A rollback, and a tool that renders the chart offline, cannot know the current size,
so the Job asks the cluster. It then lets the change pass if no node answers, since that may be the repair.
*/}}
{{- $name := include "trivium.name" . }}
{{- $scheme := include "trivium.scheme" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $before := max (dig "spec" "replicas" 0 $live) (dig "metadata" "annotations" "trivium-mq.github.io/replicas" 0 $live) }}
{{- $shrinks := gt (int $before) (int .Values.replicas) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "trivium.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-rollback{{ if or $shrinks (not $live) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "trivium.shrinkSelector" . | nindent 8 }}
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . }}
      {{- end }}
      enableServiceLinks: false
      imagePullSecrets: {{- toYaml .Values.imagePullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      containers:
        - name: shrink
          image: {{ include "trivium.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [cluster, shrink, {{ if not $shrinks }}--if-reachable, {{ end }}{{ .Values.replicas | quote }}]
          env:
            - name: TRIVIUM_URL
              value: {{ $scheme }}://{{ include "trivium.domain" . }}:{{ include "trivium.httpPort" . }}
            - name: TRIVIUM_USER
              value: {{ .Values.admin.user | quote }}
            - name: TRIVIUM_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "trivium.adminSecret" . }}, key: password, optional: true}
            {{- if .Values.tls.existingSecret }}
            # The command accepts this certificate under any name.
            - name: TRIVIUM_TLS_CERT
              value: /etc/trivium/tls/tls.crt
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
      {{- with .Values.tls.existingSecret }}
          volumeMounts:
            - {name: tls, mountPath: /etc/trivium/tls}
      volumes:
        - name: tls
          secret:
            secretName: {{ . }}
            items: [{key: tls.crt, path: tls.crt}]
      {{- end }}
