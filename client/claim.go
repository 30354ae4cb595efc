package client

import (
	"context"
	"errors"

	"github.com/distrifs/distrifs/client/internal/claim"
	"github.com/distrifs/distrifs/proto"
)

// setClaim has connect claim the root for a node; see hooks.Succession.Claim.
func (c *Client) setClaim(node string, lost func(error)) {
	c.claim = &claim.Claim{Sessions: c.sessions, Locks: c.locks, Node: node, Lost: func(err error) {
		if !c.closed.Swap(true) {
			c.sessions.Goodbye()
		}
		lost(err)
	}}
}

// takeClaim closes the client if it fails.
func (c *Client) takeClaim(ctx context.Context) error {
	if c.claim == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.IOTimeout)
	defer cancel()
	marked, err := c.claim.Take(ctx, c.root)
	if err == nil && !marked {
		err = c.SetXattr(ctx, Cred{}, c.root, claim.Mark, []byte(c.claim.Node), 0)
		// A full volume must be mountable. Without a mark, the claim ends with the session.
		if kind := proto.KindOf(err); kind == proto.QuotaExceeded || kind == proto.NoSpace {
			if err = c.RemoveXattr(ctx, Cred{}, c.root, claim.Mark); proto.KindOf(err) == proto.NoAttr {
				err = nil
			}
		}
		if err == nil {
			err = c.queue.Sync(ctx)
		}
	}
	if err != nil {
		return errors.Join(pathError("claim", c.opts.Subfolder, err), c.Close())
	}
	return nil
}
