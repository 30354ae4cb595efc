//go:build !linux

package warm

import (
	"errors"
	"os"

	"github.com/distrifs/distrifs/internal/warmup"
)

// Only Linux can mount a cluster.

func ask(*os.File, warmup.Request) (warmup.Reply, error) {
	return warmup.Reply{}, errors.ErrUnsupported
}

func onFUSE(*os.File) bool { return false }
