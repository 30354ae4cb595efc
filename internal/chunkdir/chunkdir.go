package chunkdir

import (
	"encoding/hex"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
)

const (
	// ChunkPrefix begins the name of a replica's file.
	ChunkPrefix = "chunk-"
	// Subdirs is the number of subdirectories for chunks.
	Subdirs = 256
	// Decommissioned is the file that marks a directory for draining.
	Decommissioned = "decommissioned"
)

// SubdirName returns the name of a subdirectory.
func SubdirName(number int) string { return hex.EncodeToString([]byte{uint8(number)}) }

// ParseTemp reports whether a file name is temporary, and returns its number.
func ParseTemp(name string) (number uint64, ok bool) {
	text, isChunk := strings.CutPrefix(name, ChunkPrefix)
	chunk, digits, numbered := strings.Cut(text, ".")
	if !numbered {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, isChunk && err == nil && uuid.Validate(chunk) == nil
}

// IsDrained reports whether path is a decommissioned data directory with replicas only in quarantine.
func IsDrained(fsys disk.FS, path string) bool {
	if _, err := fsys.Stat(filepath.Join(path, Decommissioned)); err != nil {
		return false
	}
	isReplica := func(name string) bool {
		_, temporary := ParseTemp(name)
		return strings.HasPrefix(name, ChunkPrefix) && !temporary
	}
	for b := range Subdirs {
		if names, err := disk.ReadNames(fsys, filepath.Join(path, SubdirName(b))); err != nil || slices.ContainsFunc(names, isReplica) {
			return false
		}
	}
	return true
}
