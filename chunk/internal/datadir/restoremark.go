package datadir

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// The file "restored" says that a data directory holds only replicas that the master knows since
// its latest restore from a backup. It is a wordfile of three words: the first 8 bytes of the
// cluster id, the restore's epoch, and the lowest generation of the ids issued since.
//
// Each directory has its own, because a disk may be absent during a restore. If the file is lost,
// the directory is reconciled again.
const (
	markName  = "restored"
	markMagic = "DFSRSTR1"
	markWidth = 3
)

// RestoreMark identifies the latest restore that a directory was reconciled with.
type RestoreMark struct{ Epoch, Generation uint64 }

// ClusterWord returns the part of a cluster id that small state files store.
func ClusterWord(cluster proto.ClusterID) uint64 { return binary.LittleEndian.Uint64(cluster[:]) }

func (m RestoreMark) encode(cluster proto.ClusterID) []byte {
	return disk.EncodeWords(markMagic, ClusterWord(cluster), m.Epoch, m.Generation)
}

// RestoreMark returns the directory's mark, which is zero if it has none.
func (d *Dir) RestoreMark() RestoreMark {
	if mark := d.mark.Load(); mark != nil {
		return *mark
	}
	return RestoreMark{}
}

// LoadMark reads the restore mark, and ignores one of another cluster. The zero cluster, which a
// server has until it joins, matches none.
func (d *Dir) LoadMark(cluster proto.ClusterID) {
	var records [][]uint64
	data, err := disk.ReadFile(d.fs, filepath.Join(d.path, markName), disk.WordFileSize(markMagic, markWidth))
	if err == nil {
		records, err = disk.DecodeWords(markMagic, markWidth, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.log.Warn("ignoring the unreadable restore mark", "error", err)
	}
	if cluster != (proto.ClusterID{}) && len(records) == 1 && records[0][0] == ClusterWord(cluster) {
		d.mark.Store(&RestoreMark{records[0][1], records[0][2]})
	}
}

// StoreMark sets the restore mark. If it cannot be written, the next start reconciles again.
func (d *Dir) StoreMark(cluster proto.ClusterID, mark RestoreMark) {
	err := d.Writable()
	if err == nil {
		err = d.Await(func() error { return d.Overwrite(markName, mark.encode(cluster), true, true) })
	}
	if err != nil {
		d.log.Warn("cannot store the restore mark", "error", err)
	}
	d.mark.Store(&mark)
}
