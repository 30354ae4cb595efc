//go:build !linux

package samehost

import "errors"

// Only Linux has abstract unix sockets. Elsewhere their names would be files in the working
// directory.
const supported = false

func peerUID(int) (uint32, error)    { return 0, errors.ErrUnsupported }
func forceSendBuffer(int, int) error { return errors.ErrUnsupported }
