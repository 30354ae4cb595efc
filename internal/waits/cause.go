package waits

import (
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// Kind is what a call waits for. The values appear in JSON.
type Kind string

// The kinds.
const (
	Master       Kind = "master"
	Recall       Kind = "recall" // of another client's lease
	Chunkserver  Kind = "chunkserver"
	Lock         Kind = "lock"
	WriteBuffer  Kind = "write_buffer"
	Limit        Kind = "limit"
	LeaseReturn  Kind = "lease_return" // by this mount
	AnotherCall  Kind = "another_call" // on the same file
	Unattributed Kind = "mount"        // the kernel, a timer or the processor
)

// Cause describes a wait. It must not be modified once it has been passed on.
type Cause struct {
	Kind Kind `json:"kind"`

	// The holder of a lease or lock, as far as the master has told.
	Session uint64 `json:"session,omitempty"`
	Client  string `json:"client,omitempty"`
	Process uint32 `json:"pid,omitempty"`

	Servers []Server `json:"chunkservers,omitempty"`
	Disk    string   `json:"disk,omitempty"`  // of the only one of Servers
	Limit   string   `json:"limit,omitempty"` // "read", "write" or "ops"
}

// Server is a chunkserver.
type Server struct {
	Node    uint32 `json:"node"`
	Address string `json:"address"`
}

// HeldBy returns the cause for a lease or lock of another client, which may be nil.
func HeldBy(kind Kind, holder *pb.BlockingClient) Cause {
	return Cause{Kind: kind, Session: holder.GetSession(), Client: Text(holder.GetClient(), MaxName), Process: holder.GetProcess()}
}

func (c *Cause) equal(other *Cause) bool {
	return c.Kind == other.Kind && c.Session == other.Session && c.Process == other.Process &&
		c.Limit == other.Limit && c.Disk == other.Disk && slices.Equal(c.Servers, other.Servers)
}

// The bounds, in bytes, of texts in reports.
const (
	MaxName = 256
	MaxPath = 512
)

// Text makes a name fit a report: it keeps the last limit bytes of printable.Valid(name). Whoever
// prints it must escape it.
func Text(name string, limit int) string {
	const ellipsis = "..."
	text := printable.Valid(name[max(0, len(name)-2*limit):])
	if len(text) <= limit {
		return text
	}
	return ellipsis + strings.TrimPrefix(strings.ToValidUTF8(text[len(text)-limit+len(ellipsis):], ""), "\x00")
}
