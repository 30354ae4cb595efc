package superblock

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// The superblock of a data directory is the text file "superblock" of three lines,
// each ending in a newline, 512 bytes in all:
//
//	distrifs data folder, format 1
//	{"cluster":"...","node":3,"instance":"...","folder":"...","chunk_size":67108864,"incarnation":12,"epoch":4,"clean":true}
//	crc32c 0123abcd
//
// The third line is the CRC-32C, in 8 hexadecimal digits, of the two lines before
// it with their newlines. The second is JSON, padded with spaces, with exactly these fields:
//
//	cluster      UUID; empty until the chunkserver has joined one
//	node         id in the cluster; 0 until then
//	instance     UUID of the chunkserver, the same in all its directories
//	folder       UUID of this directory
//	chunk_size   bytes, a power of two; 0 until then
//	incarnation  raised at each start and during writes (package identity); see proto.Incarnation
//	epoch        the highest master epoch that was accepted
//	clean        the last stop left no replica being written
//
// Format 2 has the same fields. It says that the directory may hold chunk files of format 2.
// Format 3 adds chunk files of format 3, and the footer flags "copied" and "outdated".
// Format 4 is format 3 with the grouped layout: a chunk's subdirectory is named after bits 10 to 17
// of its id, instead of bits 0 to 7. A directory gets it only as it joins a cluster, while empty.
//
// Later formats keep the first line's wording. The file is replaced whole; on a disk
// without space for a new one it is overwritten, as one sector, which a crash leaves old or new.
const (
	Name         = "superblock"
	newestFormat = 4
	Prefix       = "distrifs data folder, format "
	size         = 512  // bytes written
	Limit        = 4096 // bytes read
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Superblock identifies a data directory and the chunkserver that it belongs to.
type Superblock struct {
	Cluster     ClusterText  `json:"cluster"`
	Node        proto.NodeID `json:"node"`
	Instance    uuid.UUID    `json:"instance"`
	Dir         uuid.UUID    `json:"folder"`
	ChunkSize   int64        `json:"chunk_size"`
	Incarnation uint64       `json:"incarnation"`
	Epoch       proto.Epoch  `json:"epoch"`
	Clean       bool         `json:"clean"`

	Compact   bool `json:"-"` // format 2 or later
	CopyFlags bool `json:"-"` // format 3 or later
	Grouped   bool `json:"-"` // format 4
}

// ClusterText encodes a cluster id as JSON text.
type ClusterText proto.ClusterID

func (c ClusterText) MarshalText() ([]byte, error) { return []byte(proto.ClusterID(c).String()), nil }

func (c *ClusterText) UnmarshalText(text []byte) error {
	id, err := proto.ParseClusterID(string(text))
	*c = ClusterText(id)
	return err
}

// Joined reports whether the directory belongs to a cluster.
func (sb Superblock) Joined() bool { return sb.Cluster != ClusterText{} }

// UseGroupedLayout selects format 4, unless the directory has joined a cluster and may hold chunks.
func (sb *Superblock) UseGroupedLayout() {
	if !sb.Joined() {
		sb.Compact, sb.CopyFlags, sb.Grouped = true, true, true
	}
}

// Encode returns the content of the file.
func (sb *Superblock) Encode() []byte {
	body, err := json.Marshal(sb)
	if err != nil {
		panic(fmt.Sprintf("superblock %+v: %v", sb, err)) // fixed fields: cannot fail
	}
	first := Prefix + "1"
	if sb.Grouped {
		first = Prefix + "4"
	} else if sb.CopyFlags {
		first = Prefix + "3"
	} else if sb.Compact {
		first = Prefix + "2"
	}
	const last = len("crc32c 01234567\n")
	text := fmt.Appendf(nil, "%s\n%-*s\n", first, size-len(first)-last-2, body)
	return fmt.Appendf(text, "crc32c %08x\n", crc32.Checksum(text, castagnoli))
}

// Decode is the inverse of Encode. The error is of kind Damaged or NewerFormat.
func Decode(text []byte) (Superblock, error) {
	first, rest, _ := strings.Cut(string(text), "\n")
	number, ok := strings.CutPrefix(first, Prefix)
	format, err := strconv.ParseUint(number, 10, 32)
	if !ok || err != nil || len(text) > Limit {
		return Superblock{}, damaged("the first line is not %q", Prefix+"1")
	}
	if format > newestFormat {
		return Superblock{}, &proto.Error{Kind: proto.NewerFormat, Detail: fmt.Sprintf("data directory has format %d, but this version supports up to %d; upgrade the chunkserver", format, newestFormat)}
	}
	body, last, _ := strings.Cut(rest, "\n")
	covered := text[:min(len(text), len(first)+len(body)+2)]
	if want := fmt.Sprintf("crc32c %08x\n", crc32.Checksum(covered, castagnoli)); last != want || format == 0 {
		return Superblock{}, damaged("checksum mismatch")
	}
	sb := Superblock{Compact: format >= 2, CopyFlags: format >= 3, Grouped: format == 4}
	decoder := json.NewDecoder(bytes.NewReader([]byte(body)))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&sb); err != nil {
		return Superblock{}, damaged("invalid second line: %v", err)
	}
	if sb.Instance == uuid.Nil || sb.Dir == uuid.Nil || sb.Joined() != (sb.Node != 0) || sb.Joined() != proto.ValidChunkSize(uint64(sb.ChunkSize)) {
		return Superblock{}, damaged("inconsistent fields")
	}
	return sb, nil
}

func damaged(format string, args ...any) error {
	return proto.E(proto.Damaged, "", "", fmt.Sprintf(format, args...))
}
