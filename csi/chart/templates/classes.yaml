apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: {{ .Values.driverName }}
spec:
  attachRequired: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
{{- with .Values.storageClass }}
{{- if .create }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ .name | quote }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ .default | quote }}
provisioner: {{ $.Values.driverName }}
reclaimPolicy: {{ .reclaimPolicy }}
allowVolumeExpansion: true
mountOptions: {{ toJson .mountOptions }}
{{- with .parameters }}
parameters:
  {{- range $key, $value := . }}
  {{- /* YAML reads a number as a float, which would print as 1e+06. */}}
  {{ quote $key }}: {{ ternary (int64 $value) $value (kindIs "float64" $value) | quote }}
  {{- end }}
{{- end }}
{{- end }}
{{- if include "distrifs.snapshots" $ }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: {{ .name | quote }}
  annotations:
    # Each driver has a default of its own.
    snapshot.storage.kubernetes.io/is-default-class: "true"
driver: {{ $.Values.driverName }}
deletionPolicy: {{ .reclaimPolicy }}
{{- end }}
{{- end }}
