{{- $name := include "trivium.name" . }}
{{- $scheme := include "trivium.scheme" . }}
{{- $monitor := .Values.serviceMonitor }}
{{- if $monitor.enabled }}
{{- $jobs := dict "/metrics" $name }}
{{- if $monitor.perObject }}
{{- $_ := set $jobs "/metrics/per-object" (print $name "-objects") }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- merge (include "trivium.labels" . | fromYaml) $monitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "trivium.selector" . | nindent 6 }}
      app.kubernetes.io/component: nodes
  endpoints:
    {{- range $path, $job := $jobs }}
    - path: {{ $path }}
      port: {{ $scheme }}
      scheme: {{ $scheme }}
      interval: {{ $monitor.interval }}
      # The dashboard and the alerts tell the two paths apart by job.
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
      {{- if eq $scheme "https" }}
      tlsConfig: {{ mergeOverwrite (dict "serverName" (printf "%s.%s.svc" $name $.Release.Namespace)) $monitor.tlsConfig | toJson }}
      {{- end }}
      {{- if or $monitor.perObject $monitor.existingSecret }}
      {{- $secret := $monitor.existingSecret | default (print $name "-monitoring") }}
      basicAuth:
        username: {name: {{ $secret }}, key: username}
        password: {name: {{ $secret }}, key: password}
      {{- end }}
    {{- end }}
{{- end }}
