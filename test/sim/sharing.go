package sim

import (
	"context"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto/pb"
)

// Random calls rarely meet often enough for the master to grant partial leases. So in every other
// run, all workers spend the same stretches of their calls on one file and on the directories.

// shareCall makes the worker's call with this number, if that lies in such a stretch.
func (w *worker) shareCall(call int) (made bool) {
	switch stretch := call / 6 % 5; {
	case w.cluster.seed/4%2 == 1:
		return false
	case stretch == 1 && (w.cluster.seed/8+uint64(call/30))%3 == 0:
		w.writeOwnChunk()
	case stretch == 1:
		w.writeStripes(call)
	case stretch == 3:
		for range 3 {
			w.nameCall()
		}
	default:
		return false
	}
	return true
}

// writeOwnChunk writes without reading, as in a parallel checkpoint, and sometimes syncs.
func (w *worker) writeOwnChunk() {
	name := dataFiles[0]
	off := int64(w.id)*chunkSize + w.random.Int64N(3*4096)
	if number := w.number(name); number < maxWrites {
		w.makeFileCall(name, fileCall{what: "write", off: off, n: w.length(), number: number})
	}
	if w.random.IntN(6) == 0 {
		w.makeFileCall(name, fileCall{what: "sync"})
	}
}

// writeStripes writes the worker's next few of the records that all write in turn, as in MPI-IO. They
// share checksum blocks, often extend the file, and cross into another chunk in every other stretch.
func (w *worker) writeStripes(call int) {
	const record, burst = 1500, 4
	name := dataFiles[1]
	first := int64(call%6*burst*mountCount + w.id)
	base := int64(w.cluster.seed/8+uint64(call/30)) % 2 * (chunkSize - 20*record)
	if number := w.number(name); number < maxWrites {
		for k := range int64(burst) {
			w.makeFileCall(name, fileCall{what: "write", off: base + (first+k*mountCount)*record, n: record, number: number})
		}
	}
	if w.random.IntN(6) == 0 {
		w.makeFileCall(name, fileCall{what: "sync"})
	}
}

// countSharing is a client's interceptor. It counts the replies that only shared inodes get.
func (h *history) countSharing(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	if r, ok := reply.(interface{ GetGrants() *pb.Grants }); ok && err == nil {
		if ranges := r.GetGrants().GetRanges(); ranges.GetZeroTail() {
			h.count("range leases that allow gaps")
		} else if ranges != nil {
			h.count("other range leases")
		}
		if len(r.GetGrants().GetSearch()) > 0 {
			h.count("replies about contended directories")
		}
	}
	if r, ok := reply.(*pb.AcquireReply); ok && err == nil && r.Changes.GetKnown() {
		h.count("caches kept across a recall")
	}
	return err
}
