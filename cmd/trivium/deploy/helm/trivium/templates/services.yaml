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
    {{- range $name, $port := omit (include "trivium.ports" . | fromYaml) "kafka-external" }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}{{ if eq $name "https" }}, appProtocol: https{{ end }}}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trivium.name" . }}-nodes
  labels: {{- include "trivium.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  # Nodes must find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {{- include "trivium.selector" . | nindent 4 }}
  ports:
    - {name: cluster, port: 7420}
    - {name: {{ include "trivium.scheme" . }}, port: {{ include "trivium.httpPort" . }}, targetPort: {{ include "trivium.scheme" . }}}
{{- $external := .Values.externalKafka }}
{{- if $external.address }}
{{- range $i := until (int $.Values.replicas) }}
{{- $id := add1 $i | toString }}
{{- $port := $external.address | replace "{id}" $id | splitList ":" | last }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trivium.name" $ }}-kafka-{{ $id }}
  labels: {{- include "trivium.labels" $ | nindent 4 }}
  annotations: {{- toJson $external.annotations | replace "{id}" $id | nindent 4 }}
spec:
  type: {{ $external.type }}
  # Clients are sent to a node as soon as it leads a partition, which may be before it is ready.
  publishNotReadyAddresses: true
  selector: {{- include "trivium.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "trivium.name" $ }}-{{ $id }}
  ports:
    - name: kafka
      port: {{ $port }}
      targetPort: kafka-external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ $port }}
      {{- end }}
{{- end }}
{{- end }}
