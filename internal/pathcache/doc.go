// Package pathcache lets a short-lived file command ask client.Dial for a cache of resolved paths.
//
// Such a client remembers the directories that its paths pass through, as a program does that holds
// them open. Without leases, a path then costs one lookup instead of one per component. But it keeps
// leading through a directory that another client has moved, so the public API does not offer this.
package pathcache
