{{- /* An early, clear refusal where Helm can ask Kubernetes. Elsewhere the immutable ConfigMap protects the founders. */}}
{{- $founded := lookup "v1" "ConfigMap" .Release.Namespace (print .Release.Name "-founders") | dig "data" "count" "" }}
{{- $founded = $founded | default (lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name | dig "spec" "replicas" "") }}
{{- if and $founded (ne (int $founded) (include "merganser.founders" . | int)) }}
{{- if .Values.foundingReleases }}
{{- fail (printf "this release was installed with %d founders: keep `foundingReleases` as it was, and change only `nodes`" (int $founded)) }}
{{- end }}
{{- if eq (int $founded) 0 }}
{{- fail "this release joined a cluster: keep `foundingReleases` as it was" }}
{{- end }}
{{- fail (printf "the cluster was installed with %[1]d nodes: set `founders: %[1]d`, and change only `nodes`" (int $founded)) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "merganser.labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ int .Values.nodes }}
  # Pods start in parallel. An upgrade still replaces them one at a time, and waits until each is ready.
  podManagementPolicy: Parallel
  {{- with .Values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  {{- with .Values.updateStrategy }}
  updateStrategy: {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    matchLabels: {{- include "merganser.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "merganser.labels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      {{- if .Values.allowSharedHosts }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "merganser.labels" . | nindent 14 }}
      {{- else }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "merganser.labels" . | nindent 18 }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: merganser
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --config=/etc/merganser/node.toml
            {{- if or .Values.founders .Values.foundingReleases }}
            # A pod that is not a founder waits for `merganser cluster invite`.
            - --join
            {{- end }}
            {{- if or .Values.founders .Values.foundingReleases .Values.domain }}
            - --address=$(MERGANSER_NODE__NAME).{{ include "merganser.domain" . }}:7401
            {{- end }}
            {{- with include "merganser.datacenter" . }}
            - --datacenter={{ . }}
            {{- end }}
            {{- range $key, $value := .Values.settings }}
            {{- /* Helm reads numbers as floats, and only JSON prints large ones without an exponent. */}}
            - {{ printf "--set=%s=%s" $key (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: MERGANSER_NODE__NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: MERGANSER_TLS__DIR, value: /etc/merganser/certs/$(MERGANSER_NODE__NAME) }
            {{- if .Values.clusterSecret }}
            - { name: MERGANSER_CLUSTER__SECRET_FILE, value: /etc/merganser/certs/cluster.secret }
            {{- else }}
            - { name: MERGANSER_CLUSTER__SECRET_FILE, value: /etc/merganser/certs/$(MERGANSER_NODE__NAME)/cluster.secret }
            {{- end }}
            - { name: MERGANSER_STORAGE__DIR, value: /var/lib/merganser/data }
            {{- if not (dig "limits" "memory" "" (.Values.resources | default dict)) }}
            - { name: MERGANSER_STORAGE__CACHE_MB, value: "128" }
            {{- end }}
            {{- $any := ternary "[::]" "0.0.0.0" (.Values.ipv6 | default false) }}
            - { name: MERGANSER_LISTEN__CLIENT, value: "{{ $any }}:7401" }
            - { name: MERGANSER_LISTEN__PEER, value: "{{ $any }}:7501" }
            - { name: MERGANSER_LISTEN__ADMIN, value: "{{ $any }}:7601" }
          ports:
            - { name: clients, containerPort: 7401 }
            - { name: peers, containerPort: 7501 }
            - { name: metrics, containerPort: 7601 }
          # A node listens only after it has replayed its logs, which can take a while after a crash.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/merganser }
            - { name: configuration, mountPath: /etc/merganser/node.toml, subPath: node.toml, readOnly: true }
            - { name: certificates, mountPath: /etc/merganser/certs, readOnly: true }
      volumes:
        - name: configuration
          configMap: { name: {{ .Release.Name }}-founders }
        # Nodes reload certificates while they run, so the volume is mounted whole and each node reads its own directory.
        - name: certificates
          projected:
            defaultMode: 0440
            sources:
              {{- with .Values.clusterSecret }}
              - secret:
                  name: {{ . | quote }}
                  items: [{ key: cluster.secret, path: cluster.secret }]
              {{- end }}
              {{- range $node := until (int .Values.nodes) }}
              {{- $name := printf "%s-%d" $.Release.Name $node }}
              - secret:
                  name: {{ $name }}
                  items:
                    {{- range list "ca.crt" "tls.crt" "tls.key" }}
                    - { key: {{ . }}, path: {{ $name }}/{{ . }} }
                    {{- end }}
                    {{- if not $.Values.clusterSecret }}
                    - { key: cluster.secret, path: {{ $name }}/cluster.secret }
                    {{- end }}
              {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
