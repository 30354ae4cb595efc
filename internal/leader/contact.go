package leader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// Group is a cluster's masters, as one of them lists them.
type Group struct {
	Cluster   string   `json:"cluster"`
	Addresses []string `json:"addresses"`
}

// Contact is the result of the first attempts to reach the masters.
type Contact struct {
	// Answered is set if something responds at an address, even with a refusal.
	Answered bool
	// Group is set if a master that may be of the caller's cluster has described itself.
	Group *Group
	// Down is why no connection could be made, if every address has failed that way.
	Down string
}

// Contact waits until something answers, for at most limit. It gives up after patience if every
// address has failed by then; a master that is just starting needs a moment to listen.
func (c *Conn) Contact(ctx context.Context, patience, limit time.Duration) Contact {
	impatient, expired := time.After(patience), time.After(limit)
	for {
		contact, changed := c.contact()
		if contact.Answered || impatient == nil && contact.Down != "" {
			return contact
		}
		select {
		case <-changed:
		case <-impatient:
			impatient = nil
		case <-expired:
			return contact
		case <-ctx.Done():
			return contact
		}
	}
}

func (c *Conn) contact() (contact Contact, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var causes []string
	for _, m := range c.members {
		if c.trusts(m) && (contact.Group == nil || m.view.Serving && m.inGroup()) {
			contact.Group = &Group{Cluster: m.view.Cluster, Addresses: m.view.Addresses[:min(len(m.view.Addresses), MaxAddresses)]}
		}
		if m.dialError != "" {
			causes = append(causes, m.dialError)
		} else if m.tried && (m.view == nil || c.trusts(m)) {
			contact.Answered = true
		}
	}
	if len(causes) == len(c.members) {
		slices.Sort(causes)
		contact.Down = strings.Join(slices.Compact(causes), ", ")
	}
	if c.updated == nil {
		c.updated = make(chan struct{})
	}
	return contact, c.updated
}

// dialErrorOf returns why no connection was made, such as "connection refused", or "".
func dialErrorOf(err error) string {
	cause, _ := errors.AsType[proto.DialError](proto.FromStatus(err))
	return cause.Reason()
}
