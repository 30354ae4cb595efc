package transport

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
)

func TestFeaturesFollowInitFlags(t *testing.T) {
	const extended, expire, mmap = fuse.CAP_INIT_EXT, fuse.CAP_HAS_EXPIRE_ONLY, fuse.CAP_DIRECT_IO_ALLOW_MMAP
	for name, c := range map[string]struct {
		offered           Features
		expires, bypasses bool
	}{
		"backport":             {Features{minor: 36, flags: extended | expire}, true, false},
		"version without flag": {Features{minor: 45, flags: extended}, false, false},
		"flags2 not valid":     {Features{minor: 45, flags: expire | mmap}, false, false},
		"early write-back":     {Features{minor: 41, flags: extended | expire | mmap}, true, false},
		"current":              {Features{minor: 45, flags: extended | expire | mmap}, true, true},
	} {
		m, order := make(message, initFlags2+4), binary.NativeEndian
		order.PutUint32(m[headerOp:], opInit)
		order.PutUint32(m[initMinor:], c.offered.minor)
		order.PutUint32(m[initFlags:], uint32(c.offered.flags))
		order.PutUint32(m[initFlags2:], uint32(c.offered.flags>>32))
		f, err := parseInit(m)
		if err != nil || f.Has(expire) != c.expires || f.HasDirectWrites() != c.bypasses {
			t.Errorf("%s: %+v, %v", name, f, err)
		}
		if gaps := fmt.Sprint(f.Gaps()); strings.Contains(gaps, "FUSE_HAS_EXPIRE_ONLY") == c.expires {
			t.Errorf("%s: the gaps are %s", name, gaps)
		}
		if _, err := parseInit(m[:initFlags]); err == nil {
			t.Errorf("%s: a truncated request was accepted", name)
		}
	}
}
