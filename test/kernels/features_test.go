package kernels

import (
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
)

// With -v this lists what the kernel lacks.
func TestProbesReachAVerdict(t *testing.T) {
	testsize.RequireMount(t)
	for _, f := range []*Feature{FUSEStatx, FUSETmpfile, FUSEEntryExpiry, NoAppend, TmpfsDirectIO, TmpfsUserXattrs, TmpfsFineTimes, SecurityXattrCheck} {
		present, err := f.probe()
		if err != nil {
			t.Errorf("%s: %v", f.Name, err)
		}
		t.Logf("%s: %v", f.Name, present)
	}
}

// A probe that wrongly reported a missing feature would silently weaken other tests.
func TestMemfdStandsForTmpfs(t *testing.T) {
	file, err := os.CreateTemp("/dev/shm", "distrifs-probe-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(file.Name())
	defer file.Close()
	for f, probe := range map[*Feature]func(int) (bool, error){
		NoAppend: noAppend, TmpfsDirectIO: directIO, TmpfsUserXattrs: userXattrs,
		TmpfsFineTimes: fineTimes, SecurityXattrCheck: securityXattrCheck,
	} {
		want, err := probe(int(file.Fd()))
		if got, _ := f.probe(); err != nil || got != want {
			t.Errorf("%s: %v on a memfd, but %v, %v in /dev/shm", f.Name, got, want, err)
		}
	}
}

func TestOnlyTheRefusalMeansMissing(t *testing.T) {
	for _, c := range []struct {
		answer, err error
		present     bool
	}{{nil, nil, true}, {unix.EINVAL, nil, false}, {unix.EIO, unix.EIO, false}} {
		if present, err := accepted(c.answer, unix.EINVAL); present != c.present || err != c.err {
			t.Errorf("%v: got %v, %v; want %v, %v", c.answer, present, err, c.present, c.err)
		}
	}
}
