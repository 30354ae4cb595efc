// Package leader routes gRPC calls to the leader of a group of masters.
//
// A Conn keeps a connection and a Masters.Watch stream to every address that it was given or that a
// member announces. It routes to the member that serves with the highest epoch. Routing affects
// only availability: the masters themselves refuse to answer without authority. Each route
// carries the requests of clients on a stream of its own; see package callstream.
//
// Invariants:
//   - Only the views of open Watch streams count. No epoch is remembered, because a master that is
//     restarted from another directory may be right with a lower one.
//   - When a route ends, its calls and streams end with Unavailable. A Conn never repeats a call.
//   - Once the cluster has answered, a failed handshake is Unavailable, whatever its cause.
//   - A sole address whose member lists no others is always the route, whether or not it answers.
//   - Apart from that, a member of another cluster is neither routed to nor learned from.
//   - If the caller names no cluster and the addresses lead to two, there is no route.
//   - A master that may lead is redialed soon, however long gRPC's backoff has grown (redial.go).
//   - Given addresses are never dropped. Learned ones are dropped only while there is a route.
//
// Conn.mu is the only lock and is not held across I/O. Calls that succeed do not take it.
package leader
