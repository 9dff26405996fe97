{{/* The service is named after the release, and node N is the pod `RELEASE-N`. */}}
{{- define "merganser.labels" -}}
app.kubernetes.io/name: merganser
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{/* The DNS domain that the service gives to the pods. */}}
{{- define "merganser.serviceDomain" -}}
{{ .Release.Name }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* This release's entry in `foundingReleases` as JSON, or {} if it has none. */}}
{{- define "merganser.entry" -}}
{{- $entries := dict }}
{{- range .Values.foundingReleases }}
{{- if hasKey $entries .release }}
{{- fail (printf "`foundingReleases` lists %s twice; nodes are named after their release, so give each release its own name" .release) }}
{{- end }}
{{- $_ := set $entries .release . }}
{{- end }}
{{- get $entries .Release.Name | default dict | toJson }}
{{- end }}

{{/* The DNS domain under which the nodes advertise themselves. */}}
{{- define "merganser.domain" -}}
{{ .Values.domain | default (include "merganser.entry" . | fromJson).domain | default (include "merganser.serviceDomain" .) }}
{{- end }}

{{/* The DNS name of node N, for which its certificate must be valid. */}}
{{- define "merganser.host" -}}
{{ .root.Release.Name }}-{{ .node }}.{{ include "merganser.domain" .root }}
{{- end }}

{{/* The datacenter of this release's nodes, or nothing if no value names it. */}}
{{- define "merganser.datacenter" -}}
{{- $listed := (include "merganser.entry" . | fromJson).datacenter }}
{{- if and $listed .Values.datacenter (ne $listed .Values.datacenter) }}
{{- fail (printf "`foundingReleases` puts %s in the datacenter %s; for a new datacenter, choose another release name" .Release.Name $listed) }}
{{- end }}
{{- if and .Values.foundingReleases (not $listed) (not .Values.datacenter) }}
{{- fail (printf "`foundingReleases` does not list %s; list it if it founds the cluster, or set `datacenter` to join" .Release.Name) }}
{{- end }}
{{- .Values.datacenter | default $listed | default "" }}
{{- end }}

{{/* How many of this release's nodes the cluster was founded with. */}}
{{- define "merganser.founders" -}}
{{- if .Values.foundingReleases }}
{{- $listed := (include "merganser.entry" . | fromJson).nodes | int }}
{{- if and .Values.founders (ne (int .Values.founders) $listed) }}
{{- fail "leave `founders` out, because `foundingReleases` names the founders" }}
{{- end }}
{{- $listed }}
{{- else }}
{{- .Values.founders | default .Values.nodes | int }}
{{- end }}
{{- end }}
