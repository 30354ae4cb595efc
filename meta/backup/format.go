package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// A backup is one file. Numbers are little-endian. The magic, the version and the header's checksum
// have the same place in all versions.
//
//	offset size
//	     0    8  magic "DFS-BAK\n"
//	     8    4  format version: 1
//	    12    4  feature level of the cluster
//	    16   16  cluster id
//	    32    8  log index: the state is that after this record
//	    40    8  when it was taken, in seconds since 1970
//	    48   12  zero
//	    60    4  CRC-32C of bytes 0 to 59
//	    64    n  the state (meta/internal/state/checkpoint.go)
//	  64+n    8  n
//	  72+n   32  SHA-256 of all bytes before
const (
	magic       = "DFS-BAK\n"
	version     = 1
	headerSize  = 64
	trailerSize = 8 + sha256.Size
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Info describes a backup.
type Info struct {
	Cluster proto.ClusterID
	Level   proto.FeatureLevel
	Index   uint64    // of the last log record that it includes
	Taken   time.Time // zero for a master's directory
	Size    int64     // in bytes; likewise

	// Only Inspect and Restore set the fields below.

	Secure bool // the cluster has identities
	// Epoch is the last one that the source includes. Of two masters' directories, the newer has the
	// higher Epoch.Start, or the same and the higher Index.
	Epoch proto.Epoch
	// Snapshots counts the snapshots of volumes that clients can see.
	Snapshots int

	digest [sha256.Size]byte // that ends the backup
}

// Write streams a backup of a snapshot, which the caller still has to release.
func Write(w io.Writer, snapshot *state.Snapshot, now time.Time) error {
	index, config, level := snapshot.Describe()
	header := make([]byte, headerSize)
	copy(header, magic)
	binary.LittleEndian.PutUint32(header[8:], version)
	binary.LittleEndian.PutUint32(header[12:], uint32(level))
	copy(header[16:], config.Cluster[:])
	binary.LittleEndian.PutUint64(header[32:], index)
	binary.LittleEndian.PutUint64(header[40:], uint64(now.Unix()))
	binary.LittleEndian.PutUint32(header[60:], crc32.Checksum(header[:60], castagnoli))

	sum := sha256.New()
	summed := io.MultiWriter(sum, w)
	if _, err := summed.Write(header); err != nil {
		return err
	}
	n, err := snapshot.WriteTo(summed)
	if err == nil {
		_, err = summed.Write(binary.LittleEndian.AppendUint64(nil, uint64(n)))
	}
	if err == nil {
		_, err = w.Write(sum.Sum(nil))
	}
	return err
}

func refusal(kind proto.Kind, format string, args ...any) error {
	return proto.E(kind, "", "", fmt.Sprintf(format, args...))
}

const truncated = "the backup is truncated or its end is damaged"

func readHeader(r *io.SectionReader) (Info, error) {
	header := make([]byte, headerSize)
	n, err := r.ReadAt(header, 0)
	switch {
	case err != nil && err != io.EOF:
		return Info{}, err
	case !bytes.HasPrefix(header[:n], []byte(magic)):
		return Info{}, refusal(proto.Invalid, "it is not a DistriFS backup")
	case n < headerSize:
		return Info{}, refusal(proto.Damaged, truncated)
	case binary.LittleEndian.Uint32(header[60:]) != crc32.Checksum(header[:60], castagnoli):
		return Info{}, refusal(proto.Damaged, "the backup is damaged: its header does not match its checksum")
	}
	if v := binary.LittleEndian.Uint32(header[8:]); v != version {
		return Info{}, refusal(proto.NewerFormat, "the backup has the newer format %d; use the release that wrote it", v)
	}
	return Info{
		Level: proto.FeatureLevel(binary.LittleEndian.Uint32(header[12:])), Cluster: proto.ClusterID(header[16:32]),
		Index: binary.LittleEndian.Uint64(header[32:]), Taken: time.Unix(int64(binary.LittleEndian.Uint64(header[40:])), 0),
		Size: r.Size(),
	}, nil
}

// verify checks that a file is exactly what Write produced, in constant memory.
func verify(r *io.SectionReader) (Info, error) {
	info, err := readHeader(r)
	if err != nil {
		return Info{}, err
	}
	content := r.Size() - headerSize - trailerSize
	if content < 0 {
		return Info{}, refusal(proto.Damaged, truncated)
	}
	trailer := make([]byte, trailerSize)
	if n, err := r.ReadAt(trailer, headerSize+content); n < trailerSize {
		return Info{}, err
	}
	if binary.LittleEndian.Uint64(trailer) != uint64(content) {
		return Info{}, refusal(proto.Damaged, truncated)
	}
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(r, 0, r.Size()-sha256.Size)); err != nil {
		return Info{}, err
	}
	if !bytes.Equal(sum.Sum(nil), trailer[8:]) {
		return Info{}, refusal(proto.Damaged, "the backup is damaged: it does not match its checksum")
	}
	info.digest = [sha256.Size]byte(trailer[8:])
	return info, nil
}

// load verifies a backup and every reference in its state.
func load(r *io.SectionReader) (*state.State, Info, error) {
	info, err := verify(r)
	if err != nil {
		return nil, info, err
	}
	if supported := proto.SupportedLevels(); info.Level > supported.Max {
		return nil, info, refusal(proto.NewerFormat,
			"the backup is of feature level %d and this software supports %v; use a newer release", info.Level, supported)
	}
	st, err := state.Load(io.NewSectionReader(r, headerSize, r.Size()-headerSize-trailerSize))
	if err != nil {
		return nil, info, err
	}
	if st.Config().Cluster != info.Cluster || st.Applied() != info.Index || st.FeatureLevel() != info.Level {
		return nil, info, refusal(proto.Damaged, "the backup is damaged: its header does not match its contents")
	}
	return st, info, nil
}
