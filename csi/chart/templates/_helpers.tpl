{{- define "distrifs.image" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end }}

{{/* Takes a list of the context and the component's name. */}}
{{- define "distrifs.labels" -}}
app.kubernetes.io/name: distrifs-csi
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Not empty if snapshots are on. */}}
{{- define "distrifs.snapshots" -}}
{{- if eq (toString .Values.snapshots) "auto" -}}
{{- if .Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1" }}on{{ end -}}
{{- else if .Values.snapshots }}on{{ end -}}
{{- end }}

{{- define "distrifs.stateDir" -}}
{{ .Values.stateDir }}/{{ .Values.driverName }}
{{- end }}

{{- define "distrifs.socketDir" -}}
{{ .Values.kubeletDir }}/plugins/{{ .Values.driverName }}
{{- end }}

{{/* The arguments and environment with which the controller and the node plugin reach the cluster. */}}
{{- define "distrifs.cluster" -}}
{{- if not .Values.masters }}{{ fail "set masters to the addresses of the DistriFS masters" }}{{ end -}}
{{- if ne 1 (len (compact (list .Values.token .Values.tokenSecret .Values.open))) -}}
{{- fail "set exactly one of token, tokenSecret and open=true" -}}
{{- end -}}
- {{ printf "--masters=%s" (join "," .Values.masters) | quote }}
- --driver-name={{ .Values.driverName }}
- --node-name=$(NODE_NAME)
- --state-dir=/state
- --socket=/csi/csi.sock
{{- if not .Values.open }}
- --token-file=/token/token
{{- end }}
{{- end }}

{{- define "distrifs.env" -}}
env:
  - name: NODE_NAME
    valueFrom:
      fieldRef:
        fieldPath: spec.nodeName
{{- end }}

{{- define "distrifs.stateVolume" -}}
- name: state
  hostPath:
    path: {{ include "distrifs.stateDir" . | quote }}
    type: DirectoryOrCreate
{{- end }}

{{- define "distrifs.cacheVolume" -}}
{{- if .Values.node.cacheDir -}}
- name: cache
  hostPath:
    path: {{ printf "%s/%s" .Values.node.cacheDir .Values.driverName | quote }}
    type: DirectoryOrCreate
{{- end }}
{{- end }}

{{- define "distrifs.tokenVolume" -}}
{{- if not .Values.open -}}
- name: token
  secret:
    secretName: {{ .Values.tokenSecret | default (printf "%s-token" .Release.Name) | quote }}
    defaultMode: 0400
{{- end }}
{{- end }}

{{/* Restarts the pods when the token changes. */}}
{{- define "distrifs.annotations" -}}
checksum/token: {{ sha256sum .Values.token | quote }}
{{- end }}

{{/* Takes a list of the context and the values of the controller or the node. */}}
{{- define "distrifs.placement" -}}
priorityClassName: {{ (last .).priorityClassName | quote }}
nodeSelector: {{ toJson (last .).nodeSelector }}
tolerations: {{ toJson (last .).tolerations }}
imagePullSecrets: {{ toJson (first .).Values.imagePullSecrets }}
{{- end }}

{{- define "distrifs.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
