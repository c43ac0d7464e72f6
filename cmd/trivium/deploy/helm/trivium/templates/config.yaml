apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "trivium.name" . }}
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  trivium.yaml: |
    {{- include "trivium.config" . | nindent 4 }}
