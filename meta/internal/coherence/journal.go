package coherence

import (
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxJournals   = 4096 // files
	journalLength = 64   // commits of each
)

// Journal remembers which bytes the recent commits of some files have modified, so that a reader can
// keep the rest of its cache across a recall. It follows the files that readers have asked about.
//
// Every change of a file raises its change counter. An answer lists ranges only if a commit with a
// range accounts for each step of the counter, so whatever is not recorded here invalidates all data.
type Journal struct {
	mu     sync.Mutex // a leaf
	files  *simplelru.LRU[proto.InodeID, *fileJournal]
	lastID uint64
}

type fileJournal struct {
	id      uint64
	commits [journalLength]journalEntry // by change counter, modulo the length
}

type journalEntry struct{ change, start, end uint64 }

func newJournal(random uint64) *Journal {
	files, _ := simplelru.NewLRU[proto.InodeID, *fileJournal](maxJournals, nil) // the size is valid
	return &Journal{files: files, lastID: random >> 1}
}

// Committed records the outcome of a commit. One that fails may leave overwritten data behind
// without raising the change counter.
func (j *Journal) Committed(ino proto.InodeID, modified *pb.ByteRange, r *state.Result, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch f, _ := j.files.Peek(ino); {
	case f == nil || r.Repeated:
	case err != nil || r.Kind != proto.OK:
		j.files.Remove(ino)
	case modified != nil:
		f.commits[r.Attr.Change%journalLength] = journalEntry{r.Attr.Change, modified.Start, modified.End}
	}
}

// ChangesSince returns how a file with this change counter differs from an earlier version.
func (j *Journal) ChangesSince(ino proto.InodeID, since *pb.DataVersion, change uint64) *pb.DataChanges {
	j.mu.Lock()
	defer j.mu.Unlock()
	f, _ := j.files.Get(ino)
	if f == nil {
		j.lastID++
		f = &fileJournal{id: j.lastID}
		j.files.Add(ino, f)
	}
	reply := &pb.DataChanges{Version: &pb.DataVersion{Journal: f.id, Change: change}}
	if since.Journal != f.id || since.Change > change || change-since.Change > journalLength {
		return reply
	}
	var modified []*pb.ByteRange
	for c := since.Change + 1; c <= change; c++ {
		e := f.commits[c%journalLength]
		if e.change != c {
			return reply
		}
		modified = append(modified, &pb.ByteRange{Start: e.start, End: e.end})
	}
	reply.Known, reply.Modified = true, modified
	return reply
}

// ForgetChanges makes all earlier versions of all files unknown.
func (j *Journal) ForgetChanges() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.files.Purge()
}
