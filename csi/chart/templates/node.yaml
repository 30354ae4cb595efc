{{- $labels := include "distrifs.labels" (list . "node") -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-node
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  # The old pod serves until the new one has taken its mounts over, however long the image takes.
  updateStrategy:
    rollingUpdate:
      maxSurge: 10%
      maxUnavailable: 0
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{- include "distrifs.annotations" . | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      # A mount must see the processes that call it, and keep its address when the pod is replaced.
      hostPID: true
      hostNetwork: true
      dnsPolicy: Default
      terminationGracePeriodSeconds: {{ .Values.node.terminationGracePeriodSeconds }}
      {{- include "distrifs.placement" (list . .Values.node) | nindent 6 }}
      containers:
        - name: driver
          {{- include "distrifs.image" . | nindent 10 }}
          args:
            - node
            {{- include "distrifs.cluster" . | nindent 12 }}
            - --mount-memory={{ .Values.node.mountMemoryMiB }}
            - --ready-file=/run/distrifs-csi/ready
          {{- include "distrifs.env" . | nindent 10 }}
          securityContext:
            privileged: true
            readOnlyRootFilesystem: true
          resources: {{ toJson .Values.node.resources }}
          # No port, because two pods share the host's network during an upgrade. No liveness probe,
          # because a restart costs the applications their unsaved data.
          readinessProbe:
            exec:
              command: [/usr/bin/distrifs-csi, ready, --ready-file=/run/distrifs-csi/ready]
            periodSeconds: 5
            timeoutSeconds: 5
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: state, mountPath: /state}
            {{- if .Values.node.cacheDir }}
            - {name: cache, mountPath: /state/cache}
            {{- end }}
            - {name: run, mountPath: /run/distrifs-csi}
            - name: kubelet
              mountPath: {{ .Values.kubeletDir | quote }}
              mountPropagation: Bidirectional
            {{- if not .Values.open }}
            - {name: token, mountPath: /token, readOnly: true}
            {{- end }}
      volumes:
        - name: socket
          hostPath:
            path: {{ include "distrifs.socketDir" . | quote }}
            type: DirectoryOrCreate
        - name: kubelet
          hostPath:
            path: {{ .Values.kubeletDir | quote }}
            type: Directory
        - name: run
          emptyDir: {}
        {{- include "distrifs.stateVolume" . | nindent 8 }}
        {{- include "distrifs.cacheVolume" . | nindent 8 }}
        {{- include "distrifs.tokenVolume" . | nindent 8 }}
