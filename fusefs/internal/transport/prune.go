package transport

import "encoding/binary"

const notifyPrune = 9

// CanPrune reports whether the kernel knows FUSE_NOTIFY_PRUNE, which came with protocol 7.45
// (Linux 6.18) and has no flag.
func (f Features) CanPrune() bool { return f.minor >= 45 }

// Prune has the kernel reclaim those of the nodes that nothing uses. It may wait for their pages.
//
//	 0  uint32  total length (fuse.h: fuse_out_header, fuse_notify_prune_out)
//	 4  uint32  9: FUSE_NOTIFY_PRUNE
//	 8  uint64  0
//	16  uint32  count
//	32  uint64  each node
func (d *Device) Prune(nodes []uint64) {
	m := make([]byte, 32, 32+8*len(nodes))
	order := binary.NativeEndian
	order.PutUint32(m[0:], uint32(cap(m)))
	order.PutUint32(m[4:], notifyPrune)
	order.PutUint32(m[16:], uint32(len(nodes)))
	for _, node := range nodes {
		m = order.AppendUint64(m, node)
	}
	d.send(m)
}
