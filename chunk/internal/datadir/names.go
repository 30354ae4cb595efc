package datadir

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/proto"
)

// The names in a data directory. doc.go says which package owns the contents of each.
const (
	lockName      = "lock"
	IndexName     = "index"
	ScrubName     = "scrub"
	PositionName  = "position"
	StartsName    = "starts"
	DamageName    = "damage"
	quarantineDir = "quarantine"
)

// groupBits is the part of a chunk id that the grouped layout ignores. Chunks that are created
// together have neighboring ids, and local filesystems keep the files of a directory close.
const groupBits = 10

func isSubdirName(name string) bool {
	var b uint8
	_, err := fmt.Sscanf(name, "%02x", &b)
	return err == nil && name == chunkdir.SubdirName(int(b))
}

// SubdirOf returns the number of the subdirectory that holds a chunk.
func (d *Dir) SubdirOf(id proto.ChunkID) int {
	if d.stored.Load().Grouped {
		id >>= groupBits
	}
	return int(id % chunkdir.Subdirs)
}

// SubdirPath returns the path of a subdirectory.
func (d *Dir) SubdirPath(number int) string {
	return filepath.Join(d.path, chunkdir.SubdirName(number))
}

// Subdir returns the path of the subdirectory that holds a chunk.
func (d *Dir) Subdir(id proto.ChunkID) string { return d.SubdirPath(d.SubdirOf(id)) }

// ChunkPath returns the path of a chunk's file.
func (d *Dir) ChunkPath(id proto.ChunkID, name uuid.UUID) string {
	return filepath.Join(d.Subdir(id), chunkdir.ChunkPrefix+name.String())
}

// ParseChunkName returns the chunk that a file name stands for. It accepts only the exact spelling
// that ChunkPath produces.
func ParseChunkName(cluster proto.ClusterID, file string) (proto.ChunkID, bool) {
	const canonicalLength = 36
	text, isChunk := strings.CutPrefix(file, chunkdir.ChunkPrefix)
	name, err := uuid.Parse(text)
	id, ours := cluster.ChunkOf(name)
	return id, isChunk && err == nil && ours && len(text) == canonicalLength && strings.ToLower(text) == text
}

// TempPath returns an unused temporary name in the chunk's own subdirectory. A shared one would be
// slow: ext4 allocates an inode near the directory that a file is created in, and may search long
// where thousands of files were just created and removed.
func (d *Dir) TempPath(id proto.ChunkID, name uuid.UUID) string {
	return fmt.Sprintf("%s.%d", d.ChunkPath(id, name), d.tempNumber.Add(1))
}
