// Package transport owns /dev/fuse: it reads requests, has go-fuse decode them, sends the replies,
// and sends notifications.
//
// It does not use go-fuse's loop, whose threads sleep in read(2) and wake another thread for each
// request; that is over half the cost of a small request. Here one reader waits in Go's poller and
// runs the handler itself. Another reader is activated when
//
//   - a handler is about to wait, and calls WillBlock;
//   - requests are queued, or one moves a lot of data;
//   - the watchdog finds a handler that waits without having said so.
//
// # Invariants
//
//   - A waiting handler never keeps other requests from being read.
//   - The memory of calls in progress is bounded, and each user gets a share (budget.go).
//   - A request is answered while its handler still runs only if the Judge says so (stalls.go).
//   - The reply to a change waits for the Sentinel, so that syncfs cannot miss the change (sentinel.go).
//   - A WRITE's data belongs to the reader unless the handler calls TakeBuffer.
//   - The kernel copies the start of each request into the succession.Store, so a successor finds every
//     request that is unanswered, whenever this process is killed (succession.go).
//
// Device.mu, budget.mu, gate.mu and emulation.mu are leaves. Notifications take no lock here, but may
// block in the kernel.
package transport
