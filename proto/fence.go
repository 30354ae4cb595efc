package proto

// Fence is a number of the cluster-wide write fence. Every chunk location carries the current one,
// and chunkservers refuse writes with a lower one, so raising it revokes all locations at once. It
// is 0 until the first snapshot.
type Fence uint32
