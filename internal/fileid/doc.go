// Package fileid tells whether two files are the same, where each is reached either through a
// client of a cluster or through a local path, which may lie on a mount of that cluster.
//
// Files are compared by cluster and inode, never by the spelling of a path or an address. A mount
// shows the cluster's inode numbers, and names its cluster in ClusterXattr. A mount of a snapshot
// shows those of the live tree, and names the snapshot there too.
//
// The package holds no state and no lock.
package fileid
