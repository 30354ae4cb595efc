package calltrace

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/waits"
)

// Everybody stands for a user who may see all calls. Root is one.
const Everybody uint32 = 0

// Report is what a mount knows of its calls.
type Report struct {
	Calls []Call `json:"calls"` // the oldest first
	// Omitted counts the unfinished calls that are too many to list.
	Omitted int `json:"omitted"`
}

// Call is one request of the kernel.
type Call struct {
	Began      time.Time `json:"began"` // when it first had to wait
	Seconds    float64   `json:"seconds"`
	Unfinished bool      `json:"unfinished"`
	Operation  string    `json:"operation"`
	Path       string    `json:"path"`
	Error      string    `json:"error,omitempty"` // such as "EIO"
	UID        uint32    `json:"uid"`
	PID        uint32    `json:"pid"` // 0: the kernel, or a process that the mount cannot see
	Thread     uint32    `json:"thread"`
	Process    string    `json:"process"`
	Waits      []Wait    `json:"waited_for"` // the longest first

	// Aliased says that the file has several names, so Path may be one that its caller cannot see.
	Aliased bool `json:"-"`
}

// Redact removes what a call tells about other users.
func (c *Call) Redact() {
	if c.Aliased {
		c.Path = "(a file with several names)"
	}
	c.Waits = slices.Clone(c.Waits)
	for i := range c.Waits {
		c.Waits[i].Client, c.Waits[i].Process = "", 0
	}
}

// Wait is the part of a call's time that went to one cause.
type Wait struct {
	waits.Cause
	Seconds float64 `json:"seconds"`
}

// Ended returns when a call ended, or when an unfinished one was looked at.
func (c *Call) Ended() time.Time { return c.Began.Add(time.Duration(c.Seconds * float64(time.Second))) }
