//go:build linux

package clusterdir

import (
	"net"
	"strconv"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// MaxChunkservers bounds the chunkservers of a local cluster.
const MaxChunkservers = 256

// Settings are saved so that a later `up` starts the same cluster.
type Settings struct {
	Port         int      `json:"port"` // of the first master; see ChunkserverAddresses
	Chunkservers int      `json:"chunkservers"`
	Replicas     int      `json:"replicas"`
	ChunkSize    cli.Size `json:"chunk_size"` // bytes
}

// Check returns a usage error for settings that cannot work.
func (s Settings) Check() error {
	switch {
	case s.Chunkservers < 1 || s.Chunkservers > MaxChunkservers:
		return cli.Usagef("--chunkservers %d: must be between 1 and %d", s.Chunkservers, MaxChunkservers)
	case s.Replicas < 1:
		return cli.Usagef("--replicas %d: must be at least 1", s.Replicas)
	case s.MinReplicas() > s.Chunkservers:
		return cli.Usagef("--replicas %d: writes would fail with --chunkservers %d; at least %d are needed", s.Replicas, s.Chunkservers, s.MinReplicas())
	case !proto.ValidChunkSize(uint64(s.ChunkSize)):
		return cli.Usagef("--chunk-size %v: must be a power of two from %v to %v", s.ChunkSize, cli.Size(proto.MinChunkSize), cli.Size(proto.MaxChunkSize))
	case s.Port < 1 || s.Port+s.Chunkservers > 65535:
		return cli.Usagef("--port %d: must be between 1 and %d", s.Port, 65535-s.Chunkservers)
	}
	return nil
}

// MinReplicas is how many replicas a write has to reach.
func (s Settings) MinReplicas() int { return min(2, s.Replicas) }

// address returns the address n ports after the first master's.
func (s Settings) address(n int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port+n)) }
