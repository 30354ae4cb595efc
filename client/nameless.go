package client

import (
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

// Without leases a name is believed for cacheTTL, and may lead to a file that another client has removed or
// replaced. What is written to that one goes with it. So a change by name is refused (Stale) of a file that has
// none and is not open here: the kernel looks the name up anew then, and comes again with the file that has it now
// (LOOKUP_REVAL, Documentation/filesystems/path-lookup.rst of Linux). Of what is no regular file nobody here knows
// whether it is open.

// refuseNameless is told of the file that a change by name has come upon.
func (c *Client) refuseNameless(op string, attr *Attr) error {
	if attr.Nlink > 0 || !attr.IsRegular() || c.cache.Enabled() {
		return nil
	}
	if i := c.lookupOpen(attr.Inode); i != nil && i.isOpen() {
		return nil
	}
	return proto.E(proto.Stale, op, wire.InodeName(attr.Inode), "it was removed or replaced by another client")
}

func (i *inode) isOpen() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return len(i.files) > 0
}
