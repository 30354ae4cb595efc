{{- $labels := include "distrifs.labels" (list . "controller") -}}
{{- $elected := list "--csi-address=/csi/csi.sock" "--leader-election" "--timeout=2m" -}}
{{- $sidecars := dict
  "provisioner" (list .Values.sidecars.provisioner $elected)
  "resizer" (list .Values.sidecars.resizer (append $elected "--handle-volume-inuse-error=false"))
  "liveness-probe" (list .Values.sidecars.livenessProbe (list "--csi-address=/csi/csi.sock" (printf "--http-endpoint=:%v" .Values.controller.healthPort))) -}}
{{- if include "distrifs.snapshots" . }}
{{- $_ := set $sidecars "snapshotter" (list .Values.sidecars.snapshotter $elected) }}
{{- end -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ .Values.controller.replicas }}
  # On the host's network, two pods on a node would want the same port.
  strategy:
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{- include "distrifs.annotations" . | nindent 8 }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      {{- if .Values.controller.hostNetwork }}
      hostNetwork: true
      dnsPolicy: Default
      {{- end }}
      {{- include "distrifs.placement" (list . .Values.controller) | nindent 6 }}
      # The socket and the credentials belong to root.
      securityContext:
        runAsUser: 0
      containers:
        - name: driver
          {{- include "distrifs.image" . | nindent 10 }}
          args:
            - controller
            {{- include "distrifs.cluster" . | nindent 12 }}
          {{- include "distrifs.env" . | nindent 10 }}
          {{- include "distrifs.unprivileged" . | nindent 10 }}
          resources: {{ toJson .Values.controller.resources }}
          ports:
            - name: health
              containerPort: {{ .Values.controller.healthPort }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            initialDelaySeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: state, mountPath: /state}
            {{- if not .Values.open }}
            - {name: token, mountPath: /token, readOnly: true}
            {{- end }}
        {{- range $name, $sidecar := $sidecars }}
        - name: {{ $name }}
          image: {{ first $sidecar | quote }}
          args: {{ toJson (last $sidecar) }}
          resources: {{ toJson $.Values.sidecars.resources }}
          {{- include "distrifs.unprivileged" $ | nindent 10 }}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - name: socket
          emptyDir: {}
        {{- include "distrifs.stateVolume" . | nindent 8 }}
        {{- include "distrifs.tokenVolume" . | nindent 8 }}
