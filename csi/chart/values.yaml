# The masters of the cluster, each HOST[:PORT]: --set 'masters={a,b,c}'. Required. Names must resolve
# on the nodes themselves.
masters: ""

# A secure cluster needs one of the next two. Create the token with
#   distrifs token create --role client --export /k8s --manage --uses 1000 --ttl 8760h
token: ""
# The name of a Secret in the release's namespace that has the token under the key "token".
tokenSecret: ""
# Set this instead for a cluster without security.
open: false

image:
  repository: localhost/distrifs-csi
  tag: ""  # the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.4.1
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.3.1
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.7.1
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.17.0
  livenessProbe: registry.k8s.io/sig-storage/livenessprobe:v2.19.0
  # Of each sidecar.
  resources: {}

# For a second DistriFS cluster, install a second release with another driverName and
# storageClass.name. Do not change the next three while volumes are mounted: new pods would not find
# the old ones.
driverName: csi.distrifs.io
kubeletDir: /var/lib/kubelet
# Each node keeps its credentials and sockets below this directory.
stateDir: /var/lib/distrifs-csi

storageClass:
  create: true
  name: distrifs
  default: false
  reclaimPolicy: Delete
  # directory, replicas, minReplicas, label, coldLabel, spread, erasure, after, inodes, and mode in quotes
  parameters: {}
  # As for distrifs-mount -o.
  mountOptions: []

# Runs the snapshotter, and creates a VolumeSnapshotClass with the StorageClass's name.
# auto: if Kubernetes has the VolumeSnapshot resources.
snapshots: auto

controller:
  replicas: 1
  hostNetwork: false
  healthPort: 9808
  priorityClassName: system-cluster-critical
  resources: {}
  nodeSelector:
    kubernetes.io/os: linux
  tolerations: []

# Apart from the resources, these apply to the keeper too.
node:
  # The memory to which each mount limits itself. Deep I/O queues need the default or more.
  mountMemoryMiB: 256
  # Volumes with the mount option cache-size keep their disk caches below this directory of the host.
  # Default: stateDir.
  cacheDir: ""
  priorityClassName: system-node-critical
  # A memory limit covers the mounts of all volumes on the node.
  resources: {}
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - operator: Exists
  # How long a stopped pod goes on serving while its successor starts.
  terminationGracePeriodSeconds: 600

keeper:
  # It serves all mounts while the node plugin is down, so a limit must allow for that.
  resources: {}
  # A new keeper must run this long before the next nodes are upgraded.
  minReadySeconds: 10
