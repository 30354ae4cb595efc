package state

// The section of a checkpoint:
//
//	90 cache epoch  at most one record: u64 epoch (not 0)
const (
	OpSetCacheEpoch Op = 208

	sectionCacheEpoch uint8 = 90
)

// CacheEpoch is part of the key of all that clients keep in their disk caches, so a new one empties
// those. It is 0 if no cache holds anything of this history: before the first, and after a restore.
func (s *State) CacheEpoch() uint64 { return s.cacheEpoch }

// SetCacheEpoch replaces the cache epoch. The leader chooses it at random, because a counter would
// repeat after a restore.
type SetCacheEpoch struct{ Epoch uint64 }

func (*SetCacheEpoch) Op() Op                     { return OpSetCacheEpoch }
func (c *SetCacheEpoch) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *SetCacheEpoch) fields(f codec) codec     { return f.u64(&c.Epoch) }

func (c *SetCacheEpoch) apply(s *State) Result {
	s.cacheEpoch = c.Epoch
	return Result{}
}

func (w *checkpointWriter) cacheEpoch(t *tables) {
	w.begin(sectionCacheEpoch)
	if t.cacheEpoch != 0 {
		w.u64(t.cacheEpoch)
	}
}

func (l *loader) loadCacheEpoch() {
	c := loadCommand[SetCacheEpoch](l)
	l.check(l.cacheEpoch == 0 && c.Epoch != 0, "a cache epoch out of range")
	l.cacheEpoch = c.Epoch
}
