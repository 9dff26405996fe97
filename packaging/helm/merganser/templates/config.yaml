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
    {{- /* `domain` may change later, so it has no part in this file. */}}
    {{- $alone := dict "release" .Release.Name "nodes" (include "merganser.founders" .) "datacenter" .Values.datacenter "domain" (include "merganser.serviceDomain" .) }}
    {{- range $founder := .Values.foundingReleases | default (list $alone) }}
    {{- range $node := until (int $founder.nodes) }}
    {{- $name := printf "%s-%d" $founder.release $node }}

    [[cluster.members]]
    name = "{{ $name }}"
    client_address = "{{ $name }}.{{ $founder.domain }}:7401"
    peer_address = "{{ $name }}.{{ $founder.domain }}:7501"
    {{- if ne ($founder.datacenter | default "default") "default" }}
    datacenter = "{{ $founder.datacenter }}"
    {{- end }}
    {{- end }}
    {{- end }}
