//go:build !darwin

package proto

import "syscall"

const errnoNoAttr = syscall.ENODATA
