apiVersion: v1
kind: Service
metadata:
  name: {{ include "trivium.name" . }}
  labels: {{- include "trivium.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "trivium.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := include "trivium.ports" . | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trivium.name" . }}-nodes
  labels: {{- include "trivium.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "trivium.selector" . | nindent 4 }}
  ports:
    - {name: cluster, port: 7420}
