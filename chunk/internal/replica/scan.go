package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/index"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// scanners bounds how many subdirectories of one data directory are read at once.
const scanners = 8

// Scan lists the volume's chunk files and queues temporary files for unlinking. It reads the
// footers of only those files that have no index entry.
func (vol *Volume) Scan() error {
	began := time.Now()
	var group errgroup.Group
	group.SetLimit(scanners)
	for b := range chunkdir.Subdirs {
		group.Go(func() error { return vol.scanDir(b) })
	}
	err := group.Wait()
	vol.index.EndScan()
	if vol.replicas.Load() > 0 && !vol.StoppedCleanly() && !vol.Rebooted() {
		vol.flushedOnce() // the last process may have died between a name or version and its sync
	}
	if chunks := vol.replicas.Load(); err == nil && chunks > 0 {
		vol.Log().Info("opened the data directory", "chunks", chunks, "from_index", max(0, chunks-int64(vol.backlog.size())), "took", time.Since(began).Round(time.Millisecond))
	}
	return err
}

func (vol *Volume) scanDir(bucket int) error {
	unused := vol.index.Entries(bucket)
	defer vol.index.RevokeAll(unused)
	names, err := disk.ReadNames(vol.FS(), vol.SubdirPath(bucket))
	if disk.IsExhausted(err) {
		return vol.Refuse(err)
	}
	if err != nil {
		_ = vol.Failed("list chunks", vol.Path(), err) // the directory leaves service and is reported
		return nil
	}
	cluster := vol.set.identity.Membership().Cluster
	for _, name := range names {
		if number, ok := chunkdir.ParseTemp(name); ok {
			vol.UnlinkOldTemp(filepath.Join(vol.SubdirPath(bucket), name), number)
			continue
		}
		id, ok := datadir.ParseChunkName(cluster, name)
		if ok && vol.SubdirOf(id) != bucket {
			vol.Log().Warn("ignoring a chunk file in the wrong subdirectory; move it and restart",
				"file", filepath.Join(vol.SubdirPath(bucket), name), "to", vol.Subdir(id))
			continue
		}
		if !ok {
			vol.Log().Warn("ignoring an unrecognized file", "file", filepath.Join(vol.SubdirPath(bucket), name))
			continue
		}
		if entry, ok := unused[id]; ok {
			if vol.loadEntry(entry) {
				delete(unused, id)
				continue
			}
			vol.index.Revoke(id) // a duplicate is judged by its file
		}
		if err := vol.loadFile(id); err != nil {
			return err
		}
	}
	return nil
}

// loadEntry adds a replica from its index entry without reading its file, unless the chunk has
// one already.
func (vol *Volume) loadEntry(entry index.Record) bool {
	unclean := entry.Flags&chunkfile.FlagUnclean != 0
	added := vol.set.insert(&Replica{
		set: vol.set, id: entry.Id, volume: vol, version: entry.Version, length: int64(entry.Length), flags: entry.Flags,
		state: present, unclean: unclean, incomplete: unclean, doubt: Doubt(entry.Flags & chunkfile.FlagsOfCopy),
		unconfirmed: true, indexing: indexed, activity: noActivity,
	})
	if added {
		vol.replicas.Add(1)
	}
	return added
}

// loadFile reads a chunk's file and adds its replica. The error is NewerFormat or Unavailable; a
// damaged file becomes a lost replica, which the master replaces.
func (vol *Volume) loadFile(id proto.ChunkID) error {
	r := vol.set.newReplica(id, 0)
	r.wlock()
	defer r.wunlock()
	r.volume, r.state = vol, present
	vol.replicas.Add(1)
	r.reindex()
	if err := r.inspect(); errors.Is(err, proto.NewerFormat) || disk.IsExhausted(err) {
		return fmt.Errorf("%s: %w", r.path(), err)
	} else if r.torn && disk.IsFull(err) {
		vol.WithholdBoot() // the footer may not say yet what the next start must know
	} else if err != nil {
		_ = r.lose(err) // remembered in r
	}
	r.deactivate()
	for !vol.set.insert(r) {
		if decided, err := vol.set.resolveDuplicate(r); decided || err != nil {
			return err
		}
	}
	return nil
}

// inspect reads a chunk's file for the first time and, if it was being written
// when the last process ended, recovers it.
func (r *Replica) inspect() error {
	flags, recoverFile := os.O_RDWR, recovery{r}.recover
	if r.volume.ReadOnly() {
		flags, recoverFile = os.O_RDONLY, recovery{r}.recoverReadOnly
	}
	file, err := r.volume.OpenFile(r.path(), flags)
	if err != nil {
		return r.volume.Failed("open", r.path(), err)
	}
	err = r.adoptFooter(file)
	if err == nil && r.flags&chunkfile.FlagWriting != 0 {
		r.file = r.view(file)
		err = recoverFile()
		file.SetMark(err == nil)
		r.file, r.table, r.torn = nil, nil, err != nil
	}
	return errors.Join(err, file.Close())
}

// readFooter reads the footer of the raw file, whose size tells its format.
func (r *Replica) readFooter(file disk.File) (chunkfile.Footer, error) {
	size, err := file.Size()
	if err != nil {
		return chunkfile.Footer{}, r.volume.Failed("read size of", r.path(), err)
	}
	compact := r.layout().CompactOf(size)
	if compact != 0 {
		file = r.layout().CompactView(file, compact)
	} else if size != r.layout().FileSize() {
		return chunkfile.Footer{}, chunkfile.Damaged("file has %d bytes instead of %d", size, r.layout().FileSize())
	} else if r.unconfirmed { // its first use needs the table next
		disk.Prefetch(file, r.layout().FooterAt(), chunkfile.FooterPageSize+chunkfile.BlocksOf(r.length)*chunkfile.EntrySize)
	}
	s := getScratch()
	defer s.release()
	page := s.block[:chunkfile.FooterPageSize]
	if n, err := file.ReadAt(page, r.layout().FooterAt()); n < len(page) {
		return chunkfile.Footer{}, r.volume.Failed("read footer of", r.path(), err)
	}
	f, err := chunkfile.DecodeFooter(page, compact)
	if err == nil && (!f.Names(r.UUID()) || chunkfile.Layout(f.Capacity) != r.layout()) {
		err = chunkfile.Damaged("footer belongs to chunk %v with chunk size %d", f.Chunk, f.Capacity)
	}
	return f, err
}

func (r *Replica) adoptFooter(file disk.File) error {
	f, err := r.readFooter(file)
	if err != nil {
		return err
	}
	r.version, r.length, r.flags, r.compact = f.Version, f.Length, f.Flags, f.Compact
	r.proof = proofState{written: f.Proof, needed: f.Proof}
	r.count = writeCount{f.Version, f.Writes}
	if r.doubt |= Doubt(f.Flags & chunkfile.FlagsOfCopy); r.volume.Outdated() {
		r.doubt |= chunkfile.FlagCopied
	}
	r.incomplete = r.incomplete || f.Flags&chunkfile.FlagUnclean != 0 || r.doubt.isCopy()
	r.unclean = r.incomplete || r.doubt.isUnverified()
	return historyOf(r).adoptHistory(f, file)
}
