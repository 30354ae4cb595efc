// Package expiring provides a set whose members expire a fixed time after they were last added.
//
// A Set has no lock and never blocks; its owner serializes access. Add removes expired members, so
// memory is bounded by the number of additions within one lifetime.
package expiring
