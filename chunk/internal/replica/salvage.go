package replica

import (
	"errors"
	"syscall"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/proto"
)

// An unclean replica on a failed disk cannot become authoritative, because that takes a write. If it
// is the best one left, the master has other chunkservers copy it as it is.

// AsSalvage in the version of a read admits it to any replica on a failed disk that is not lost.
const AsSalvage proto.Version = 1 << 62

// salvages reports whether a request for version v may read the replica as it is. Needs mu.
func salvages(r *Replica, v proto.Version) bool {
	return v == r.version|AsSalvage && r.state == present && r.volume.Is(datadir.Failing) &&
		(r.lost.Load() == nil || lostOnlyWrites(r))
}

// lostOnlyWrites reports whether the replica was given up because its filesystem turned read-only.
// What it had synced is still there, as after a power cut.
func lostOnlyWrites(r *Replica) bool {
	cause := r.lost.Load()
	return cause != nil && errors.Is(cause.error, syscall.EROFS) && !r.corrupt.Load()
}
