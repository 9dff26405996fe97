{{/* The release's name is the service's; node N is the pod `RELEASE-N`. */}}
{{- define "merganser.labels" -}}
app.kubernetes.io/name: merganser
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* Where node N is found: the name that its certificate holds for. */}}
{{- define "merganser.host" -}}
{{ .release.Name }}-{{ .node }}.{{ .release.Name }}.{{ .release.Namespace }}.svc
{{- end }}

{{/* How many nodes the cluster was installed with. */}}
{{- define "merganser.founders" -}}
{{ .Values.founders | default .Values.nodes | int }}
{{- end }}
