// Package calltrace carries a mount's slow and unfinished calls to 'distrifs trace'.
//
// A stuck mount answers no file or extended attribute, so the report goes over an abstract unix
// socket: the mount writes one JSON object to each connection. The socket's name has the mount's
// device number and a random part, and callers find it in /proc/net/unix. So a stranger cannot take
// the name first, and two workers can overlap in a restart.
//
// A caller accepts only root and the mount's owner as its peer. Those two get all calls, and any
// other user only its own; the kernel says who is asking. Nothing here touches the mount. The only
// mutex is a leaf, and every wait is bounded.
package calltrace
