apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "merganser.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must reach each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "merganser.labels" . | nindent 4 }}
  ports:
    - { name: clients, port: 7401 }
    - { name: peers, port: 7501 }
    - { name: metrics, port: 7601 }
