{{- /* Refuses values that would install but not work. It renders nothing. */}}
{{- $replicas := int .Values.replicas }}
{{- $config := include "trivium.config" . | fromYaml }}
{{- $ports := include "trivium.ports" . | fromYaml }}
{{- $scheme := include "trivium.scheme" . }}

{{- if or (lt $replicas 1) (eq $replicas 2) }}
{{- fail "replicas must be 1 or at least 3: two nodes tolerate no failure" }}
{{- end }}
{{- if and .Values.restore.backup (gt $replicas 1) }}
{{- fail "restore.backup needs replicas: 1, so that a node that loses its volume later cannot start a second cluster" }}
{{- end }}
{{- if and (or .Values.backup.interval .Values.restore.backup .Values.tieredStorage.enabled) (not (dig "object_store" "bucket" "" $config)) }}
{{- fail "backup.interval, restore.backup and tieredStorage.enabled need objectStore.bucket" }}
{{- end }}

{{- if and .Values.tls.only (not .Values.tls.existingSecret) }}
{{- fail "tls.only needs tls.existingSecret" }}
{{- end }}
{{- if not (hasKey $ports $scheme) }}
{{- fail "the readiness probe needs config.http.listen or config.http.tls_listen" }}
{{- end }}
{{- if eq (dig "http" "proxy_protocol" "" $config | toString) "required" }}
{{- fail "the readiness probe sends no PROXY header: set config.http.proxy_protocol to optional" }}
{{- end }}
{{- $clientAuth := dig "http" "client_auth" "" $config | toString | default (dig "tls" "client_auth" "" $config | toString) }}
{{- if and (eq $scheme "https") (eq $clientAuth "require") }}
{{- fail "the readiness probe has no client certificate: set config.http.client_auth to request or off" }}
{{- end }}

{{- if and .Values.definitions.json .Values.definitions.existingSecret }}
{{- fail "set only one of definitions.json and definitions.existingSecret" }}
{{- end }}
{{- if and (include "trivium.createsMonitoringUser" .) (or .Values.definitions.existingSecret (dig "definitions" "file" "" .Values.config)) }}
{{- fail "the chart cannot add a user to your definitions file: add one with the monitoring tag, and set serviceMonitor.existingSecret" }}
{{- end }}

{{- /* Three nodes each store everything, so spreading the pods is enough for them. */}}
{{- if and .Values.zones.enabled (gt $replicas 3) (not .Values.zones.fieldPath) (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
{{- fail "before Kubernetes 1.35, a pod does not know its zone: copy the zone to pods with an admission policy, and set zones.fieldPath" }}
{{- end }}

{{- with .Values.externalKafka.address }}
{{- if not (regexMatch `^.+:(\d|\{id\})+$` .) }}
{{- fail "externalKafka.address must be host:port" }}
{{- end }}
{{- if and (gt $replicas 1) (not (contains "{id}" .)) }}
{{- fail "externalKafka.address must contain {id}, because each node needs its own address" }}
{{- end }}
{{- if not (hasKey $ports "kafka-external") }}
{{- fail "externalKafka.address needs config.kafka.external_listen" }}
{{- end }}
{{- end }}
