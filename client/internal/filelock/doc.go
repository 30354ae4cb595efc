// Package filelock implements the client's side of fcntl(2) and flock(2) locks.
//
// Locks belong to the session. The master decides about them, unless it has delegated a file's
// locks to the client that holds its exclusive lease. The Table records what this client holds, in
// order to claim it after a master restart and to decide delegated requests. The Manager sends the
// requests.
//
// The master answers every request at once. A waiter is queued there and asks again when the
// session stream wakes it, and after the session has resumed.
//
// # Invariants
//
//   - Requests for one file go to the master one at a time, so the Table matches the master's state.
//     A request that overlapped a Hello is sent again, because the Hello may have undone it.
//   - An exclusive lock is released at the master only after the data written under it is
//     committed. After the master grants a lock, nothing cached earlier is used if the file has
//     changed. Delegated locks need neither step, because no other client can see the file.
//   - The master is asked about a file's locks only after the delegated ones were handed over.
//   - Under a keeper, shared memory has each lock before it is granted to a program, and no longer has
//     it when the master is asked to release it (succession.go).
//   - The Table is bounded by the master's limits for a session. A user with many locks does not end
//     the delegation of other users' locks.
//
// # Locks and blocking
//
// A file's request semaphore is held across RPCs, but never while flushing or waiting in the
// master's queue. The session's and the cache's locks are taken under it. Table.mu and Manager.mu
// are leaves.
package filelock
