package scale

import (
	"path"
	"runtime/debug"
	"strconv"

	"github.com/distrifs/distrifs/meta/metatest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("populate", populate) }

// populate adds the files of a layout to the directory of a stopped master, which has the volume and
// the chunkservers. Its arguments are the directory and the number of files. It runs as a job, so that
// its memory is free again when the masters start.
func populate(args []string) error {
	debug.SetGCPercent(25)
	dir := args[0]
	files, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	return metatest.Rewrite(dir, func(b *metatest.Builder) { addFiles(b, layout{files, b.Chunkservers()}) })
}

func addFiles(b *metatest.Builder, l layout) {
	var parent proto.InodeID
	var name []byte
	chain := make([]proto.NodeID, replicas)
	for file := range l.files {
		name = l.appendName(name[:0], file)
		if dir, first := l.dir(file); file == l.files-1 {
			parent, name = proto.RootInode, []byte(path.Base(looseFile))
		} else if first {
			parent = b.MkdirAll(path.Join(l.set(file), dir))
		}
		for i, server := range l.chain(file) {
			chain[i] = nodeOf(server)
		}
		b.WriteFile(parent, name, fileSize, l.chunk(file), chain)
	}
}
