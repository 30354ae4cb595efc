package memcluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const dataDir = "/data"

// Node is a chunkserver with one disk.
type Node struct {
	ID      proto.NodeID
	Address string

	cluster *Cluster

	mu     sync.Mutex
	disk   *disk.Mem
	boots  int            // power cuts so far
	store  pipeline.Store // of the latest start, without hooks
	hook   NodeHook
	counts map[string]int
	bytes  map[string]int64
	dirty  map[uuid.UUID]bool          // written since the last sync
	lost   map[uuid.UUID]proto.Version // see DropAll; 0 until the first request
}

func chunkserverAddress(i int) string { return fmt.Sprintf("chunk%d:9000", i) }

func newNode(c *Cluster, i int, diskSize uint64) *Node {
	n := &Node{
		ID: proto.NodeID(i + 1), Address: chunkserverAddress(i), cluster: c, disk: disk.NewMem(),
		counts: map[string]int{}, bytes: map[string]int64{}, dirty: map[uuid.UUID]bool{}, lost: map[uuid.UUID]proto.Version{},
	}
	n.disk.SetCapacity(diskSize)
	return n
}

// Start starts the chunkserver, unless it runs, and waits until it has reported to the master.
func (n *Node) Start() {
	n.cluster.t.Helper()
	n.launch()
	n.awaitReport()
}

func (n *Node) launch() {
	n.mu.Lock()
	config := chunk.Config{Dirs: []string{dataDir}, FS: n.disk, Boot: fmt.Sprint("boot ", n.boots), Dial: n.cluster.Dial}
	n.mu.Unlock()
	config.WrapStore = func(store pipeline.Store) pipeline.Store {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.store = store
		return hookedStore{store, n}
	}
	n.cluster.StartChunkserver(int(n.ID-1), config)
}

func (n *Node) awaitReport() {
	n.cluster.t.Helper()
	reported := func(s *pb.NodeStatus) bool { return s.Node == uint32(n.ID) && s.Alive && !s.Reporting }
	n.cluster.await("the report of "+n.Address, func() bool {
		server := n.server()
		return server != nil && server.Ready() == nil && slices.ContainsFunc(n.cluster.status().GetNodes(), reported)
	})
}

// server returns nil unless the chunkserver runs.
func (n *Node) server() *chunk.Server {
	server, _ := n.cluster.host(n.Address).running().(*chunk.Server)
	return server
}

func (n *Node) replicas() int { return n.server().Chunks() }

// Kill breaks the chunkserver's connections and then stops it. Its disk loses nothing.
func (n *Node) Kill() {
	h := n.cluster.host(n.Address)
	h.cut()
	h.stop()
}

// CutPower restarts all chunkservers at once, on disks that may have lost what was not synced.
func (c *Cluster) CutPower() {
	c.t.Helper()
	for _, n := range c.Nodes {
		n.mu.Lock()
		n.disk = n.disk.CrashClone(uint64(n.boots))
		n.boots++
		n.mu.Unlock()
		c.host(n.Address).cut()
	}
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes {
		n.launch()
	}
	for _, n := range c.Nodes {
		n.awaitReport()
	}
}

// Disk returns the chunkserver's disk, for faults below the store. CutPower replaces it.
func (n *Node) Disk() *disk.Mem {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.disk
}

// files returns the path of each replica and shard on the disk.
func (n *Node) files() map[uuid.UUID]string {
	files, fsys := map[uuid.UUID]string{}, n.Disk()
	list := func(dir string) []fs.DirEntry {
		entries, err := fsys.ReadDir(dir)
		check(n.cluster.t, err)
		return entries
	}
	for _, dir := range list(dataDir) {
		if !dir.IsDir() {
			continue
		}
		for _, file := range list(path.Join(dataDir, dir.Name())) {
			if name, err := uuid.Parse(strings.TrimPrefix(file.Name(), "chunk-")); err == nil {
				files[name] = path.Join(dataDir, dir.Name(), file.Name())
			}
		}
	}
	return files
}

// CorruptAll damages every replica and shard on the disk: it inverts the first byte of each block,
// unless that is zero, as it is in a hole.
func (n *Node) CorruptAll() {
	n.cluster.t.Helper()
	for _, name := range n.files() {
		check(n.cluster.t, corrupt(n.Disk(), name, int64(n.cluster.config.ChunkSize)))
	}
}

func corrupt(fsys disk.FS, name string, chunkSize int64) error {
	file, err := fsys.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	var b [1]byte
	for off := int64(0); off < chunkSize && err == nil; off += proto.BlockSize {
		if _, err = file.ReadAt(b[:], off); err == nil && b[0] != 0 {
			_, err = file.WriteAt([]byte{^b[0]}, off)
		}
	}
	if err == io.EOF {
		err = nil
	}
	return errors.Join(err, file.Close())
}

// DropAll makes the chunkserver answer NoReplica for the replicas that it has, until they get
// another version. The master is not told, as if the loss had not been reported yet.
func (n *Node) DropAll() {
	files := n.files()
	n.mu.Lock()
	defer n.mu.Unlock()
	for name := range files {
		n.lost[name] = 0
	}
}

// Content returns a replica's bytes, and whether a sync has followed its last write. ok is false
// if the chunkserver cannot read it at that version. The read is neither hooked nor counted.
func (n *Node) Content(chunk uuid.UUID, v proto.Version) (data []byte, synced, ok bool) {
	n.mu.Lock()
	store, dirty := n.store, n.dirty[chunk]
	n.mu.Unlock()
	length, _, err := store.Sums(chunk, v, 0, 0, nil)
	if err != nil {
		return nil, false, false
	}
	data = make([]byte, length)
	for off := uint64(0); off < length; off += proto.MinChunkSize {
		piece := data[off:min(off+proto.MinChunkSize, length)]
		if _, err := store.Read(chunk, v, off, piece, make([]uint32, pipeline.Pieces(off, len(piece)))); err != nil {
			return nil, false, false
		}
	}
	return data, !dirty, true
}
