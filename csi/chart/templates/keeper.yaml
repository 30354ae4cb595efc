{{- $labels := include "distrifs.labels" (list . "keeper") -}}
# Holds and serves the mounts while the node plugin is down. The registrar is here because this pod
# never overlaps with its successor: a registrar that stops would unregister the driver for both.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}-keeper
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  minReadySeconds: {{ .Values.keeper.minReadySeconds }}
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 10%
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      hostPID: true
      hostNetwork: true
      dnsPolicy: Default
      terminationGracePeriodSeconds: {{ .Values.node.terminationGracePeriodSeconds }}
      {{- include "distrifs.placement" (list . .Values.node) | nindent 6 }}
      containers:
        - name: keeper
          {{- include "distrifs.image" . | nindent 10 }}
          args: [keeper, --state-dir=/state]
          securityContext:
            privileged: true
            readOnlyRootFilesystem: true
          resources: {{ toJson .Values.keeper.resources }}
          volumeMounts:
            - {name: state, mountPath: /state}
            {{- if .Values.node.cacheDir }}
            - {name: cache, mountPath: /state/cache}
            {{- end }}
            - name: kubelet
              mountPath: {{ .Values.kubeletDir | quote }}
              mountPropagation: Bidirectional
        - name: registrar
          image: {{ .Values.sidecars.registrar | quote }}
          resources: {{ toJson .Values.sidecars.resources }}
          args:
            - --csi-address=/csi/csi.sock
            - {{ printf "--kubelet-registration-path=%s/csi.sock" (include "distrifs.socketDir" .) | quote }}
          securityContext:
            privileged: true
            runAsUser: 0
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - name: socket
          hostPath:
            path: {{ include "distrifs.socketDir" . | quote }}
            type: DirectoryOrCreate
        - name: kubelet
          hostPath:
            path: {{ .Values.kubeletDir | quote }}
            type: Directory
        - name: registration
          hostPath:
            path: {{ printf "%s/plugins_registry" .Values.kubeletDir | quote }}
            type: Directory
        {{- include "distrifs.stateVolume" . | nindent 8 }}
        {{- include "distrifs.cacheVolume" . | nindent 8 }}
