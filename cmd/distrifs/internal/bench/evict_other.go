//go:build !linux

package bench

import "os"

// evict does nothing, because only Linux can drop the pages of one file.
func evict(*os.File) error { return nil }
