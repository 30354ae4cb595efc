package proto

import (
	"errors"
	"strconv"
	"strings"
)

// ErrNotMaster is the cause of an Unavailable error if the peer answered in another protocol. A
// process that has reached its cluster keeps retrying, because the master may get its port back.
var ErrNotMaster = errors.New("the port is not a master's; it may be that of a chunkserver or of the web page")

// connectionError restates gRPC's message about a connection that was never established, which
// quotes its cause. It returns nil for any other message.
func connectionError(message string) error {
	_, rest, _ := strings.Cut(message, "connection error: desc = ")
	quoted, err := strconv.QuotedPrefix(rest)
	if err != nil {
		return nil
	}
	text, _ := strconv.Unquote(quoted)
	if cause, ok := strings.CutPrefix(text, "transport: Error while dialing: "); ok {
		return &Error{Kind: Unavailable, Detail: cause}
	}
	cause, ok := strings.CutPrefix(text, "error reading server preface: ")
	switch {
	case !ok:
		return nil
	case strings.Contains(cause, "frame too large"): // its first bytes, taken for an HTTP/2 length
		return &Error{Kind: Unavailable, Err: ErrNotMaster}
	}
	return &Error{Kind: Unavailable, Detail: "the peer did not answer as a master does: " + cause}
}
