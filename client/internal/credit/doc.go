// Package credit holds the part of the cluster's quotas that the master has lent to this client.
//
// A buffered write or a local creation spends credit before it returns, so the master never has to
// refuse it later. A write that lacks credit waits for the master, which may answer QuotaExceeded. A
// creation goes to the master instead. Credit is topped up in the background before it runs out.
// While the cluster has no quota, nothing is needed and nothing is sent.
//
// # Invariants
//
//   - Whatever adds to the usage holds a Ticket from its check until it is buffered or queued.
//   - A recall is answered only after all earlier Tickets are done, earlier Borrows have returned,
//     and the master has applied what they paid for.
//   - No credit is left or borrowed between a recall and its answer.
//
// # Locking and blocking
//
// The mutex is a leaf. Spend waits for the master, and for the answer to a recall. That answer waits
// for Tickets and commits, so the holder of a Ticket must not wait for a lease or for a writing token.
package credit
