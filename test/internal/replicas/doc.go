// Package replicas compares the files on the chunkservers' disks byte for byte: the replicas of each
// chunk with each other, and the shards of a coded chunk with their parity. It also makes data whose
// blocks all have one checksum, so that only such a comparison can tell them apart.
//
// It reads the files by their documented format, and shares no code with the chunkserver. It has no
// state and no locks. Nothing may write to the filesystem during a comparison, but repair and
// conversions may go on.
package replicas
