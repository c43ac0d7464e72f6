{{- $name := include "trivium.name" . }}
{{- if not .Values.admin.existingSecret }}
{{- $old := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (print $name "-admin")) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-admin
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  password: {{ get $old "password" | default (randAlphaNum 24 | b64enc) }}
{{- end }}
{{- $definitions := .Values.definitions.json }}
{{- if include "trivium.createsMonitoringUser" . }}
{{- $old := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (print $name "-monitoring")) }}
{{- $password := get $old "password" | b64dec | default (randAlphaNum 24) }}
{{- $parsed := $definitions | default "{}" | mustFromJson }}
{{- $user := dict "name" "trivium-monitoring" "password" $password "tags" (list "monitoring") }}
{{- $definitions = set $parsed "users" (append ($parsed.users | default list) $user) | toJson }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-monitoring
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  username: {{ $user.name | b64enc }}
  password: {{ $password | b64enc }}
{{- end }}
{{- if $definitions }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-definitions
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  definitions.json: {{ $definitions | b64enc }}
{{- end }}
{{- if not .Values.cluster.existingSecret }}
{{- /* Upgrades keep the CA and existing certificates. The CA key is not mounted in pods. */}}
{{- $oldCA := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (print $name "-ca")) }}
{{- $old := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (print $name "-certs")) }}
{{- $ca := "" }}
{{- if $oldCA }}
{{- $ca = buildCustomCert (get $oldCA "ca.pem") (get $oldCA "ca-key.pem") }}
{{- else }}
{{- $ca = genCA "trivium-ca" 3650 }}
{{- $old = dict }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-ca
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  ca.pem: {{ $ca.Cert | b64enc }}
  ca-key.pem: {{ $ca.Key | b64enc }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-certs
  labels: {{- include "trivium.labels" . | nindent 4 }}
data:
  ca.pem: {{ $ca.Cert | b64enc }}
  {{- range $i := until (int .Values.replicas) }}
  {{- $id := add1 $i }}
  {{- if hasKey $old (print $id ".pem") }}
  {{ $id }}.pem: {{ get $old (print $id ".pem") }}
  {{ $id }}-key.pem: {{ get $old (print $id "-key.pem") }}
  {{- else }}
  {{- $node := print "trivium-node-" $id }}
  {{- $cert := genSignedCert $node nil (list $node) 3650 $ca }}
  {{ $id }}.pem: {{ $cert.Cert | b64enc }}
  {{ $id }}-key.pem: {{ $cert.Key | b64enc }}
  {{- end }}
  {{- end }}
{{- end }}
