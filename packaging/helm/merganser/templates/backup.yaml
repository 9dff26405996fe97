{{- with .Values.backup }}
{{- if or .location .claim }}
{{- if eq (hasPrefix "s3://" .location) (not (empty .claim)) }}
{{- fail "set either `backup.location` to s3://BUCKET/PREFIX, or `backup.claim`" }}
{{- end }}
{{- $location := empty .claim | ternary .location (print "/var/lib/merganser/backups/" .location) }}
{{- $parts := .parts | default 1 | int }}
{{- $partFlags := dict "create" list "prune" list }}
{{- if gt $parts 1 }}
{{- $partFlags = dict "create" (list (printf "--part=$(PART)/%d" $parts) "--job=$(JOB)" "--if-absent") "prune" (list "--after-job=$(JOB)") }}
{{- end }}
{{- $nodes := list }}
{{- range until (int $.Values.nodes) }}
{{- $nodes = append $nodes (print (include "merganser.host" (dict "root" $ "node" .)) ":7401") }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- /* A pod's host name adds eight digits of time and the part's index, and must fit 63 characters. */}}
  name: {{ $.Release.Name | trunc 43 }}-backup
  labels: {{- include "merganser.labels" $ | nindent 4 }}
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: {{ mul 2 $parts }}
      {{- if gt $parts 1 }}
      completionMode: Indexed
      completions: {{ $parts }}
      parallelism: {{ $parts }}
      {{- end }}
      {{- /* `helm upgrade --reuse-values` does not add new defaults. */}}
      activeDeadlineSeconds: {{ .activeDeadlineSeconds | default 82800 | int }}
      template:
        metadata:
          # With the nodes' labels, this pod would join their service and their disruption budget.
          labels:
            app.kubernetes.io/name: merganser-backup
            app.kubernetes.io/instance: {{ $.Release.Name }}
        spec:
          # With OnFailure, Kubernetes would delete the pod of a failed job, and with it the log.
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .serviceAccountName }}
          serviceAccountName: {{ . | quote }}
          {{- end }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          imagePullSecrets: {{ toJson $.Values.image.pullSecrets }}
          nodeSelector: {{ toJson $.Values.nodeSelector }}
          tolerations: {{ toJson $.Values.tolerations }}
          {{- /* The backup is an init container, so that pruning follows only a successful one. */}}
          {{- range $kind, $action := dict "initContainers" "create" "containers" "prune" }}
          {{- with $.Values.backup }}
          {{ $kind }}:
            - name: {{ $action }}
              image: {{ printf "%s:%s" $.Values.image.repository ($.Values.image.tag | default $.Chart.AppVersion) | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: {{ concat (list "backup" $action $location) (get $partFlags $action) (get . (print $action "Flags")) | toJson }}
              env:
                - { name: MERGANSER_NODE, value: {{ join "," $nodes | quote }} }
                - { name: MERGANSER_TLS, value: /etc/merganser/certs }
                {{- if gt $parts 1 }}
                - name: PART
                  valueFrom: { fieldRef: { fieldPath: "metadata.annotations['batch.kubernetes.io/job-completion-index']" } }
                - name: JOB
                  valueFrom: { fieldRef: { fieldPath: "metadata.labels['batch.kubernetes.io/controller-uid']" } }
                {{- end }}
              {{- with .envSecret }}
              envFrom: [{ secretRef: { name: {{ . | quote }} } }]
              {{- end }}
              resources: {{ toJson .resources }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: certificate, mountPath: /etc/merganser/certs, readOnly: true }
                {{- if .claim }}
                - { name: backups, mountPath: /var/lib/merganser/backups }
                {{- end }}
          {{- end }}
          {{- end }}
          volumes:
            - name: certificate
              secret:
                secretName: {{ required "set `backup.tlsSecret` to a Secret with a client certificate" .tlsSecret | quote }}
                defaultMode: 0440
            {{- with .claim }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ . | quote }} }
            {{- end }}
{{- end }}
{{- end }}
