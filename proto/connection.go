package proto

import (
	"errors"
	"strconv"
	"strings"
)

// ErrNotMaster is the cause of an Unavailable error if the peer answered in another protocol. A
// process that has reached its cluster keeps retrying, because the master may get its port back.
var ErrNotMaster = errors.New("the port is not a master's; it may be that of a chunkserver or of the web page")

// ErrUnimplemented is the cause of a NotSupported error if gRPC itself found no such method.
var ErrUnimplemented = errors.New("the server lacks this call")

// DialError is the cause of an Unavailable error if no connection could be made. It is the dialer's
// message, which is all that gRPC passes on.
type DialError string

func (e DialError) Error() string { return string(e) }

// Reason returns the root cause, such as "connection refused".
func (e DialError) Reason() string {
	parts := strings.Split(string(e), ": ")
	return parts[len(parts)-1]
}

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
		return &Error{Kind: Unavailable, Err: DialError(cause)}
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
