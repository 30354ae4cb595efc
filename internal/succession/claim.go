package succession

// ClaimVariable names the Kubernetes node for which a worker claims a ReadWriteOnce volume. It is no
// mount option, so that an older worker can take the mount over in a rollback. A worker that finds
// the volume claimed fails with proto.Conflict.
const ClaimVariable = "_DISTRIFS_MOUNT_CLAIM"
