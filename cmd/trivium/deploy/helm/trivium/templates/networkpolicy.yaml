{{- if .Values.networkPolicy.enabled }}
{{- $ports := include "trivium.ports" . | fromYaml }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "trivium.name" . }}
  labels: {{- include "trivium.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "trivium.selector" . | nindent 6 }}
  # Egress stays open for shovels, the bucket and identity providers.
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 7420
      from:
        - podSelector:
            matchLabels: {{- include "trivium.selector" . | nindent 14 }}
    - ports:
        - port: {{ include "trivium.httpPort" . }}
      from:
        - podSelector:
            matchLabels: {{- include "trivium.shrinkSelector" . | nindent 14 }}
    {{- range $peers, $group := dict "clients" (omit $ports "http" "https") "http" (pick $ports "http" "https") }}
    {{- /* A rule without ports would allow all of them. */}}
    {{- if $group }}
    - ports:
        {{- range $group }}
        - port: {{ . }}
        {{- end }}
      from: {{ get $.Values.networkPolicy $peers | toJson }}
    {{- end }}
    {{- end }}
{{- end }}
