package client

import (
	"time"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/proto"
)

// The master can supply one chain after another that this client cannot reach, and each costs it a
// log record and commands to every member. So replacements without progress slow down.
const (
	promptReplacements = 3 // enough to drop the failed members of a chain one by one
	minChainBackoff    = 125 * time.Millisecond
	chainDoublings     = 4 // up to 2 s
)

// backOffChain waits before a chain is replaced again; false means that the retry budget is spent.
func (c *Client) backOffChain(p *retry.Budget, b *brokenChain) bool {
	p.Replacements++
	excess := p.Replacements - promptReplacements - 1
	if excess < 0 {
		return true
	}
	if excess == chainDoublings && proto.KindOf(b.cause) == proto.ChainBroken {
		c.opts.Logger.Warn("every new chain fails: "+retry.UnreachableHint, "chunk", b.loc.chunk, "error", b.cause)
	}
	select {
	case <-time.After(minChainBackoff << min(excess, chainDoublings)):
		return true
	case <-p.Context().Done():
		return false
	}
}
