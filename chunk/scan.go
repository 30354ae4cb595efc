package chunk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// scanners bounds how many subdirectories of one data directory are read at once.
const scanners = 8

// scan lists the chunk files of all directories and has drafts removed. It reads the footers of
// those files only that have no index entry.
func (s *Store) scan() error {
	if s.membership.Load() == nil {
		return nil
	}
	return s.inParallel(func(f *folder) error {
		began := time.Now()
		var group errgroup.Group
		group.SetLimit(scanners)
		for b := range 256 {
			group.Go(func() error { return s.scanDir(f, proto.ChunkID(b)) })
		}
		err := group.Wait()
		f.index.loaded = loadedIndex{}
		f.index.flush()
		if chunks := f.replicas.Load(); err == nil && chunks > 0 {
			f.log.Info("opened the data directory", "chunks", chunks, "from_index", max(0, chunks-int64(f.index.backlogSize())), "took", time.Since(began).Round(time.Millisecond))
		}
		return err
	})
}

// indexEntries returns the usable entries of a subdirectory. If its names have changed since a
// clean stop, somebody may have replaced files in it.
func (f *folder) indexEntries(bucket proto.ChunkID) map[proto.ChunkID]indexRecord {
	loaded := &f.index.loaded
	entries := loaded.log.take(uint8(bucket))
	if len(entries) == 0 || loaded.stopped.IsZero() {
		return entries
	}
	if info, err := f.fs.Stat(f.dirOf(bucket)); err == nil && !info.ModTime().After(loaded.stopped) {
		return entries
	}
	f.index.revokeAll(entries)
	return nil
}

func (s *Store) scanDir(f *folder, bucket proto.ChunkID) error {
	unused := f.indexEntries(bucket)
	defer f.index.revokeAll(unused)
	names, err := disk.ReadNames(f.fs, f.dirOf(bucket))
	if disk.IsExhausted(err) {
		return f.refuse(err)
	}
	if err != nil {
		_ = f.failed("list chunks", f.path, err) // noted: the folder is out of service and reported
		return nil
	}
	cluster := s.membership.Load().cluster
	for _, name := range names {
		if number, ok := isDraft(name); ok {
			f.leaveOld(filepath.Join(f.dirOf(bucket), name), number)
			continue
		}
		id, ok := chunkOfFile(cluster, name)
		if !ok || uint8(id) != uint8(bucket) {
			f.log.Warn("ignoring an unrecognized file", "file", filepath.Join(f.dirOf(bucket), name))
			continue
		}
		if entry, ok := unused[id]; ok {
			if s.foundIndexed(f, entry) {
				delete(unused, id)
				continue
			}
			f.index.revoke(id) // a duplicate is judged by its file
		}
		if err := s.found(f, id); err != nil {
			return err
		}
	}
	return nil
}

// chunkOfFile accepts only the exact spelling that chunkPath gives.
func chunkOfFile(cluster proto.ClusterID, file string) (proto.ChunkID, bool) {
	const canonicalLength = 36
	text, isChunk := strings.CutPrefix(file, chunkPrefix)
	name, err := uuid.Parse(text)
	id, ours := cluster.ChunkOf(name)
	return id, isChunk && err == nil && ours && len(text) == canonicalLength && strings.ToLower(text) == text
}

// foundIndexed adds a replica without reading its file, unless the chunk has one already.
func (s *Store) foundIndexed(f *folder, entry indexRecord) bool {
	unclean := entry.flags&flagUnclean != 0
	added := s.insert(&replica{
		store: s, id: entry.id, folder: f, version: entry.version, length: int64(entry.length), flags: entry.flags,
		state: whole, unclean: unclean, gaps: unclean, unconfirmed: true, indexing: indexed, activity: noActivity,
	})
	if added {
		f.replicas.Add(1)
	}
	return added
}

// found reads a chunk's file and adds its replica. The error is NewerFormat or Unavailable; a
// damaged file becomes a lost replica, which the master has replaced.
func (s *Store) found(f *folder, id proto.ChunkID) error {
	r := s.newReplica(id, 0)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.folder, r.state = f, whole
	f.replicas.Add(1)
	r.reindex()
	if err := r.inspect(); errors.Is(err, proto.NewerFormat) || disk.IsExhausted(err) {
		return fmt.Errorf("%s: %w", r.path(), err)
	} else if r.torn && disk.IsFull(err) {
		f.distrusted.Store(true) // the footer may not say yet what the next start must know
	} else if err != nil {
		_ = r.lose(err) // remembered in r
	}
	r.deactivate()
	for !s.insert(r) {
		if decided, err := s.double(r); decided || err != nil {
			return err
		}
	}
	return nil
}

// inspect reads a chunk's file for the first time and, if it was being written
// when the last process ended, recovers it.
func (r *replica) inspect() error {
	file, err := r.folder.openFile(r.path(), os.O_RDWR)
	if err != nil {
		return r.folder.failed("open", r.path(), err)
	}
	err = r.adoptFooter(file)
	if err == nil && r.flags&flagWriting != 0 {
		r.file = r.view(file)
		err = r.recover()
		r.file, r.table, r.torn = nil, nil, err != nil
	}
	return errors.Join(err, file.Close())
}

// readFooter takes the raw file, and tells its format by its size.
func (r *replica) readFooter(file disk.File) (footer, error) {
	size, err := file.Size()
	if err != nil {
		return footer{}, r.folder.failed("read size of", r.path(), err)
	}
	compact := size == r.layout().compactSize()
	if compact {
		file = compactFile{file, r.layout()}
	} else if size != r.layout().fileSize() {
		return footer{}, damaged("file has %d bytes instead of %d", size, r.layout().fileSize())
	}
	s := getScratch()
	defer s.release()
	page := s.block[:footerPageSize]
	if n, err := file.ReadAt(page, r.layout().footerAt()); n < len(page) {
		return footer{}, r.folder.failed("read footer of", r.path(), err)
	}
	f, err := decodeFooter(page, compact)
	if err == nil && (f.chunk != r.name() || layout(f.capacity) != r.layout()) {
		err = damaged("footer belongs to chunk %v with chunk size %d", f.chunk, f.capacity)
	}
	return f, err
}

func (r *replica) adoptFooter(file disk.File) error {
	f, err := r.readFooter(file)
	if err != nil {
		return err
	}
	r.version, r.length, r.flags, r.compact = f.version, f.length, f.flags, f.compact
	r.gaps = r.gaps || f.flags&flagUnclean != 0 || r.folder.outdated.Load()
	r.unclean = r.gaps
	return nil
}

// double decides between two files of one chunk in different folders, which an
// interrupted copy leaves behind: the newer version serves, the other goes to
// quarantine (L2). It decides nothing if a third file has displaced the other meanwhile.
func (s *Store) double(r *replica) (decided bool, err error) {
	other := s.find(r.id)
	if other == nil {
		return false, nil
	}
	other.mu.Lock()
	defer other.mu.Unlock()
	if other.state == gone {
		return false, nil
	}
	if _, err := other.confirm(); disk.IsExhausted(err) {
		return false, fmt.Errorf("%s: %w", other.path(), err)
	} else if other.unconfirmed && other.lost.Load() != nil {
		other.version = 0 // as for any file without a valid footer
	}
	loser := r
	if other.version < r.version || other.version == r.version && (other.lost.Load() != nil || other.unclean && !r.unclean) {
		loser = other
		s.replace(other, r)
	}
	s.dirty.remove(loser)
	loser.retire()
	f := loser.folder
	to := filepath.Join(f.path, quarantineDir, fmt.Sprintf("%s.%d", filepath.Base(loser.path()), s.incarnation))
	f.log.Warn("chunk exists in two data directories; quarantining the older file", "chunk", r.id, "version", loser.version, "file", to)
	if err := f.fs.Rename(loser.path(), to); err != nil {
		_ = f.failed("quarantine", loser.path(), err) // noted: the folder is out of service and reported
	}
	return true, nil
}

// recover makes a replica readable that was being written when the process or the
// machine died (doc.go, 2 and 3). Blocks that match their entry stay as they are.
// For one that does not, the bytes that stand get a new entry: they belong to a
// write that was never acknowledged, or, after a power cut, never synced. The flag
// stays until the next sync. Needs mu for writing, and an open file.
func (r *replica) recover() error {
	r.unclean, r.fresh = true, true
	r.store.dirty.add(r)
	if r.gaps = r.gaps || !r.folder.intact; r.gaps && r.flags&flagUnclean == 0 {
		if err := r.writeFooter(r.flags | flagUnclean); err != nil { // a later start of this boot must know
			return err
		}
	}
	raw := make([]byte, r.layout().blocks()*entrySize)
	if n, err := r.file.ReadAt(raw, r.layout().tableAt()); n < len(raw) {
		return r.folder.failed("read checksum table of", r.path(), err)
	}
	r.table = decodeEntries(raw)
	blocks := max(blocksOf(r.length), r.table.used())
	r.table = r.table[:blocks]
	torn, end, err := r.rescan(blocks)
	if err != nil {
		return err
	}
	r.writes++
	if err := r.file.PunchHole(blocks*blockSize, int64(r.layout())-blocks*blockSize); err != nil { // doc.go, 4
		return r.folder.failed("punch hole in", r.path(), err)
	}
	if torn > 0 || end > r.length {
		r.store.log.Warn("chunk has torn writes from the unclean shutdown; keeping the data on disk", "chunk", r.id, "version", r.version, "dir", r.folder.path, "blocks", torn)
	} else if !r.folder.inCacheOnly() {
		return nil
	}
	r.length = max(r.length, end)
	return r.rewrite()
}

// used counts the entries up to the last that is not 0.
func (t table) used() int64 {
	n := len(t)
	for n > 0 && t[n-1] == 0 {
		n--
	}
	return int64(n)
}

// rescan gives every block of the replica the entry of its bytes. It returns how
// many had another, and where the last byte ends that is not zero.
func (r *replica) rescan(blocks int64) (torn int, end int64, err error) {
	buffer := make([]byte, min(copyPiece, blocks*blockSize))
	for off := int64(0); off < blocks*blockSize; off += int64(len(buffer)) {
		buffer = buffer[:min(int64(len(buffer)), blocks*blockSize-off)]
		if n, err := r.file.ReadAt(buffer, off); n < len(buffer) {
			return 0, 0, r.folder.failed("read", r.path(), err)
		}
		if r.folder.inCacheOnly() {
			if err := r.putBack(buffer, off); err != nil {
				return 0, 0, err
			}
		}
		for i, sum := range pipeline.AppendSums(nil, 0, buffer) {
			block := off/blockSize + int64(i)
			if entry := entryOf(sum); r.table[block] != entry {
				r.table[block] = entry
				torn++
			}
			if sum != zeroSum || !isZero(buffer[i*blockSize:(i+1)*blockSize]) {
				end = block*blockSize + lastByte(buffer[i*blockSize:(i+1)*blockSize])
			}
		}
	}
	return torn, end, nil
}

// putBack writes what was read: so the next sync brings it to the disk, whether it is there
// or not.
func (r *replica) putBack(read []byte, off int64) error {
	if isZero(read) {
		if err := r.file.PunchHole(off, int64(len(read))); err != nil {
			return r.folder.failed("punch hole in", r.path(), err)
		}
		return nil
	}
	if _, err := r.file.WriteAt(read, off); err != nil {
		return r.folder.failed("write", r.path(), err)
	}
	return nil
}

// lastByte is where the last byte of block ends that is not zero.
func lastByte(block []byte) int64 {
	n := len(block)
	for n > 0 && block[n-1] == 0 {
		n--
	}
	return int64(n)
}
