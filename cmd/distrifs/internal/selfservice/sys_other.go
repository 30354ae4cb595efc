//go:build !linux

package selfservice

import (
	"errors"

	"github.com/distrifs/distrifs/internal/undelete"
)

// Only Linux can mount a cluster.

func (directory) Exchange([]byte) error { return errors.ErrUnsupported }

func describe(string) (undelete.File, error) { return undelete.File{}, errors.ErrUnsupported }
