{{- if .Values.token }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-token
  namespace: {{ .Release.Namespace | quote }}
data:
  token: {{ b64enc .Values.token | quote }}
{{- end }}
