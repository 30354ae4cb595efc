package scale

import (
	"fmt"
	"iter"
	"slices"
	"strconv"

	"github.com/distrifs/distrifs/proto"
)

const (
	replicas = 3
	fileSize = 64 << 10

	// The volume has the quota, the trash and the snapshot. The last file lies outside it, so that its
	// removal frees a chunk.
	volume    = "/projects"
	looseFile = "/loose"

	filesPerSet    = 500
	setsPerProject = 200
)

// The directories of a set, and the number of each one's first file within it.
var (
	dirNames  = []string{"config", "src", "docs", "logs", "samples"}
	dirStarts = []int{0, 4, 16, 46, 100}
)

// namePatterns surround a file's number. With eight digits, names have 12 to 28 bytes and 18 on average.
var namePatterns = [][2]string{{"IMG_", ".jpg"}, {"", ".txt"}, {"part-", ".parquet"}, {"run", ".py"}, {"measurement-v2-", ".json"}, {"log-", ".gz"}}

// layout derives the name, chunk and chunkservers of each file from its number. Both count from 0.
type layout struct{ files, servers int }

func (layout) chunk(file int) proto.ChunkID { return proto.ChunkID(file + 1) }

// set returns the directory of a file's set.
func (layout) set(file int) string {
	set := file / filesPerSet
	return fmt.Sprintf("%s/project-%04d/set-%03d", volume, set/setsPerProject, set%setsPerProject)
}

// dir returns the name of a file's directory within its set, and whether the file is the first there.
func (layout) dir(file int) (name string, first bool) {
	i, first := slices.BinarySearch(dirStarts, file%filesPerSet)
	if !first {
		i--
	}
	return dirNames[i], first
}

func (layout) appendName(dst []byte, file int) []byte {
	pattern := namePatterns[file%len(namePatterns)]
	return append(strconv.AppendInt(append(dst, pattern[0]...), 10_000_000+int64(file), 10), pattern[1]...)
}

// path returns that of any file but the last.
func (l layout) path(file int) string {
	dir, _ := l.dir(file)
	return l.set(file) + "/" + dir + "/" + string(l.appendName(nil, file))
}

// distances returns how far a chain's members are from its head. They are the same for a round of one
// file per server, and vary between rounds, so that each server shares chunks with all others.
func (l layout) distances(round int) [replicas]int {
	half := l.servers / 2
	return [replicas]int{0, 1 + round%half, 1 + half + round/half%(l.servers-1-half)}
}

func (l layout) chain(file int) (servers [replicas]int) {
	for i, distance := range l.distances(file / l.servers) {
		servers[i] = (file + distance) % l.servers
	}
	return servers
}

// placed reports whether a server had a replica of the chunk at the start.
func (l layout) placed(server int, id proto.ChunkID) bool {
	if id == 0 || id > proto.ChunkID(l.files) {
		return false
	}
	chain := l.chain(int(id) - 1)
	return slices.Contains(chain[:], server)
}

// chunksOf yields the chunks for which placed is true.
func (l layout) chunksOf(server int) iter.Seq[proto.ChunkID] {
	return func(yield func(proto.ChunkID) bool) {
		for round := 0; round*l.servers < l.files; round++ {
			for _, distance := range l.distances(round) {
				file := round*l.servers + (server+l.servers-distance)%l.servers
				if file < l.files && !yield(l.chunk(file)) {
					return
				}
			}
		}
	}
}
