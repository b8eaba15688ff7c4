apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "kvorum.labels" . }}
spec:
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{ include "kvorum.labels" . }}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
