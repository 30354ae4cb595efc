package chunk

// Logs and databases append a little and sync it, again and again. Where there was nothing in the file, its filesystem has to write down
// with each sync where the bytes are, before the disk is done. So behind such a file's end zeros are written for the next syncs, all at once:
// they read like the hole that was there.
const (
	appendsLittle = 64 << 10  // bytes by which a log grows from sync to sync, at most
	appendsOften  = 8         // syncs in a row that found it a little longer, and it is a log
	zerosAhead    = 512 << 10 // bytes
)

// appended is what is known of how a replica grows. Guarded by replica.mu.
type appended struct {
	length int64 // at the last sync
	often  int   // syncs in a row that found it a little longer
	zeros  int64 // stand up to there
}

var manyZeros [zerosAhead]byte

// prepareForMore is called before a sync. Needs mu for writing, and an open file.
func (r *replica) prepareForMore() {
	g := &r.growth
	grown := r.length - g.length
	g.length = r.length
	if grown <= 0 || grown > appendsLittle {
		g.often = 0
		return
	}
	if g.often++; g.often < appendsOften || r.compact || min(r.length+appendsLittle, int64(r.layout())) <= g.zeros {
		return
	}
	from := blocksOf(r.length) * blockSize
	g.zeros = min(from+zerosAhead, int64(r.layout()))
	_, _ = r.file.WriteAt(manyZeros[:g.zeros-from], from) // a disk that is full or fails says so to who writes next
}
