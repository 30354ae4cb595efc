package client

import (
	"fmt"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Export is what a client's credentials are limited to. The master enforces it.
type Export struct {
	// Path is the directory that the client can use. Paths remain those of the cluster, and one that
	// leads elsewhere fails with Access.
	Path       string
	ReadOnly   bool
	RootSquash bool // user and group 0 act as 65534
}

// Export returns the client's limits. Without any, it is "/", writable, and root is root.
func (c *Client) Export() Export { return c.export }

// adoptExport runs before Dial returns. The export of an identity never changes.
func (c *Client) adoptExport(e *pb.Export) {
	c.export = Export{Path: clean(e.GetPath()), ReadOnly: e.GetReadOnly(), RootSquash: e.GetRootSquash()}
	c.above = components(c.export.Path)
	c.cred = c.effective(c.cred)
	if c.export.ReadOnly {
		c.SetAtime(NoAtime)
	}
}

// effective returns the credentials that the master will act on. Every exported method applies it
// first: a change that was answered locally as root would be refused when it is written back.
func (c *Client) effective(cred Cred) Cred {
	if !c.export.RootSquash {
		if cred.UID == 0 {
			cred.Privileges = 0 // it has them all
		}
		return cred
	}
	who := posix.Cred{UID: cred.UID, GID: cred.GID, Groups: cred.Groups, Privileges: cred.Privileges}.Squash()
	return Cred{UID: who.UID, GID: who.GID, Groups: who.Groups, Umask: cred.Umask, Privileges: who.Privileges}
}

// descend follows a path component while the walk is still above the export, of which nothing is
// known but the way down. depth counts the components of that way that have been passed.
func (c *Client) descend(depth int, name string) (int, error) {
	switch name {
	case ".":
		return depth, nil
	case "..":
		return max(depth-1, 0), nil
	case c.above[depth]:
		return depth + 1, nil
	}
	return 0, c.outsideExport()
}

func (c *Client) outsideExport() error {
	return proto.E(proto.Access, "", "", fmt.Sprintf("these credentials are limited to %q", c.export.Path))
}
