// Package relay carries calls from a user's command to a mount, which makes them with its own
// credentials and the user's IDs.
//
// The command opens a directory and sends a pb.RelayRequest in the frames of an ioctl. The kernel
// tells the mount who is calling, and the open directory proves that the user could get there, if
// it is in a mount that the user sees. An ioctl has room for 16 KiB, so the mount keeps a request
// until it is complete, and a reply until it is read. That is an exchange.
//
// The kernel passes on an ioctl even through a read-only bind mount, of which the mount's process
// knows nothing. It refuses to set an attribute there, so a call that changes something needs a
// permit: the command first sets PermitXattr to the ID of its exchange. The change itself cannot
// travel that way, because the kernel locks the directory meanwhile, and a recall may need that
// lock.
//
// # Invariants
//
//   - An exchange belongs to one user, directory and random ID.
//   - The number and size of exchanges, and the calls in progress, are bounded.
//   - The mount may forget an exchange at any time, as it does in a restart. Every call can be
//     repeated, so the command then starts again.
//
// Server.mu is a leaf, and is not held during a call.
package relay
