apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-founders
  labels: {{- include "merganser.labels" . | nindent 4 }}
# Kubernetes refuses to change the founders, however the manifests are rendered and applied.
immutable: true
# Every upgrade must render these bytes again. Put other configuration into the pods' environment.
data:
  count: {{ include "merganser.founders" . | quote }}
  node.toml: |
    [cluster]
    name = {{ .Values.cluster | toJson }}
    {{- range $node := until (include "merganser.founders" . | int) }}
    {{- $host := include "merganser.host" (dict "release" $.Release "node" $node) }}

    [[cluster.members]]
    name = "{{ $.Release.Name }}-{{ $node }}"
    client_address = "{{ $host }}:7401"
    peer_address = "{{ $host }}:7501"
    {{- end }}
