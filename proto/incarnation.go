package proto

import "time"

// Incarnation is one start of a chunkserver: above incarnationRandom bits the number of
// the start, which is durable in its data folders before it is used, below them chance.
// So two starts from one state of the folders differ: who starts from an older copy of
// them gives itself a number that another start has had.
type Incarnation uint64

const incarnationRandom = 20 // bits

// Next is a start behind one, made different from others by chance.
func (i Incarnation) Next(chance uint32) Incarnation {
	return Incarnation(i.Start()+1)<<incarnationRandom | Incarnation(chance%(1<<incarnationRandom))
}

// Start is the number of the start, from 1.
func (i Incarnation) Start() uint64 { return uint64(i) >> incarnationRandom }

// Continues tells whether this is the same start as last, or began with folders that have
// seen it.
func (i Incarnation) Continues(last Incarnation) bool { return i == last || i.Start() > last.Start() }

// Epoch is one start of a cluster's master, built like Incarnation: who starts from an
// older copy of the master's folder gives itself an epoch that nobody has obeyed, and does not know of
// those that chunkservers and clients have seen since.
type Epoch uint64

// Next is a start behind one, made different from others by chance.
func (e Epoch) Next(chance uint32) Epoch { return Epoch(Incarnation(e).Next(chance)) }

// Skip is Next with a start number of at least start.
func (e Epoch) Skip(start uint64, chance uint32) Epoch {
	return max(e, Epoch(max(start, 1)-1)<<incarnationRandom).Next(chance)
}

// Start is the number of the start, from 1.
func (e Epoch) Start() uint64 { return Incarnation(e).Start() }

// Chance is what tells two starts of the same number apart.
func (e Epoch) Chance() uint32 { return uint32(e % (1 << incarnationRandom)) }

// RestoredAt returns the time of a restore from its epoch, whose start number counts milliseconds.
func (e Epoch) RestoredAt() time.Time { return time.UnixMilli(int64(e.Start())) }

// FencesWriters reports whether clients from before the restore of this epoch may still try to
// write. Chunkservers then refuse writes to a restored chunk until its version is raised, which the
// master does when the file is opened for writing.
func (e Epoch) FencesWriters(now time.Time) bool {
	return e != 0 && now.Sub(e.RestoredAt()) < 24*time.Hour
}
