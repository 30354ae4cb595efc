// Package callstream carries unary gRPC calls on one long-lived stream, which spares each of them
// the headers, trailers and goroutines of a stream of its own.
//
// The stream is only a shortcut. The Server runs the handlers and the interceptor of the unary RPCs,
// and whatever the stream cannot take is left to the caller to send as a unary RPC: calls before it
// is ready, large requests, and calls beyond the server's limit.
//
// # Invariants
//
//   - A call that is reported as not carried has not run, and never will.
//   - A handler's context ends with the caller's cancellation or deadline, and with the stream.
//   - No call waits for another's handler. Large replies are sent in pieces, between the others.
//   - A caller never waits for the network beyond the end of its context.
//
// The mutexes are leaves, and are not held across I/O.
package callstream

const (
	// maxRequest is the size of the largest request that is carried, and of a batch of them.
	maxRequest = 32 << 10
	// pieceSize is the most bytes of a reply in one message.
	pieceSize = 32 << 10
	// maxReply bounds what a client assembles from pieces.
	maxReply = 32 << 20
	// MaxRunning is how many carried calls of one connection may run at once.
	MaxRunning = 1024
)
