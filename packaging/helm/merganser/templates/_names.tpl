{{/* The service is named after the release, and node N is the pod `RELEASE-N`. */}}
{{- define "merganser.labels" -}}
app.kubernetes.io/name: merganser
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The DNS name of node N, for which its certificate must be valid. */}}
{{- define "merganser.host" -}}
{{ .release.Name }}-{{ .node }}.{{ .release.Name }}.{{ .release.Namespace }}.svc
{{- end }}

{{/* How many nodes the cluster was installed with. */}}
{{- define "merganser.founders" -}}
{{ .Values.founders | default .Values.nodes | int }}
{{- end }}
