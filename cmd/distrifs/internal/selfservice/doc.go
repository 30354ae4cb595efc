// Package selfservice lets a user without credentials read quotas, space and snapshots, and use the
// trash, through the mount that a local path is in. Package relay carries the calls.
//
// Its methods take paths in the cluster, as those of a client do. It only chooses what to ask: the
// mount and the master decide what the user may do. A Mount is used by one goroutine.
package selfservice
