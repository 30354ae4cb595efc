//go:build !linux

package auth

import (
	"errors"
	"net"
)

func bootID() (id [bootIDSize]byte, err error) { return id, errors.ErrUnsupported }

func peerUID(*net.UnixConn) (uint32, error) { return 0, errors.ErrUnsupported }
