package hooks

import (
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/internal/posix"
)

// UseFiles has a transfer read from and write to files that are open already, where those are not
// nil. Their paths then serve only for errors. The caller closes both. The file to must be new and
// empty, and the transfer syncs it, because it is about to be renamed.
func UseFiles(opts *client.TransferOptions, from, to *client.File) {
	*parts.Of(opts) = parts.Transfer[*client.File]{From: from, To: to}
}

// MayWrite reports whether the attributes of a file prove that the client's user may write it.
func MayWrite(c *client.Client, file *client.Attr) bool {
	p := parts.Of(c)
	return file.Flags == 0 && metacache.Permits(p.Effective(*p.Cred), file, posix.Write)
}

// ReturnIdleLeases gives back the shared leases that nothing relies on.
func ReturnIdleLeases(c *client.Client) { parts.Of(c).Cache.ReturnIdle() }
