// Package fstypes defines the value types of the SDK. Package client aliases all of them, so
// programs need not import this package; it exists so that the client's internal packages can share
// them.
//
// The types hold no lock and nothing here blocks. Attr and DirPage privately record the lease under
// which the client returned them. The functions in lease.go give the client's cache access to that
// record and are of no use to other programs.
package fstypes
