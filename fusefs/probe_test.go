package fusefs

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

const emulationVariable = "DISTRIFS_TEST_KERNEL"

func TestProbeFindsWhatAKernelLacks(t *testing.T) {
	testsize.RequireMount(t)
	native, err := ProbeKernel()
	noError(t, err)
	t.Logf("this kernel lacks %v", native)
	lacks := func(feature string) bool {
		return slices.ContainsFunc(native, func(gap KernelGap) bool { return gap.Feature == feature })
	}
	if lacks("a way to pass syncfs on") && !lacks("FUSE_TMPFILE") {
		t.Error("syncfs does not reach a mount, although the kernel is recent")
	}
	for kernel, want := range map[string][]string{
		"5.14": {"FUSE_TMPFILE", "FUSE_HAS_EXPIRE_ONLY", "reliable short reads"},
		"5.15": {"FUSE_TMPFILE", "FUSE_HAS_EXPIRE_ONLY"},
		"6.19": {"reliable entry notifications"},
	} {
		t.Setenv(emulationVariable, kernel)
		gaps, err := ProbeKernel()
		noError(t, err)
		for _, feature := range []string{"FUSE_HAS_EXPIRE_ONLY", "reliable entry notifications", "reliable short reads", "FUSE_TMPFILE"} {
			has := func(gap KernelGap) bool { return gap.Feature == feature }
			if slices.ContainsFunc(gaps, has) != slices.Contains(want, feature) && !slices.ContainsFunc(native, has) {
				t.Errorf("Linux %s: wrong about %s: %v", kernel, feature, gaps)
			}
		}
	}
}

func TestBothPrivateMountsAgreeAndLeaveNothing(t *testing.T) {
	testsize.RequireMount(t)
	temp, log := t.TempDir(), slog.New(slog.DiscardHandler)
	t.Setenv("TMPDIR", temp)
	got, want := findQuirks(mountpoint.PrivateByTempDir, log), findQuirks(anyPrivateMount, log)
	if got != want || !got.Probed {
		t.Errorf("%+v in a temporary directory, and otherwise %+v", got, want)
	}
	if os.Geteuid() == 0 && findQuirks(mountpoint.Private, log) != want {
		t.Error("root cannot probe without a directory")
	}
	table, err := mounts.Read()
	noError(t, err)
	if left, err := os.ReadDir(temp); len(left) > 0 || err != nil || len(table.Below(temp)) > 0 {
		t.Errorf("left behind: %v, %v, %v", left, table.Below(temp), err)
	}
}

func TestKernelThatCannotBeProbedHasAllQuirks(t *testing.T) {
	got := findQuirks(func() (int, int, error) { return -1, -1, errors.New("no") }, slog.New(slog.DiscardHandler))
	if got.Probed || !got.WeakExpiry || !got.FragileCounts {
		t.Errorf("%+v", got)
	}
}

func TestKernelWithoutARequiredFeatureIsRefused(t *testing.T) {
	testsize.RequireMount(t)
	t.Setenv(emulationVariable, "5.10")
	dir := t.TempDir()
	_, probed := ProbeKernel()
	_, mounted := mount(newMemory(), dir, Options{})
	for _, err := range []error{probed, mounted} {
		if proto.KindOf(err) != proto.NotSupported || !strings.Contains(fmt.Sprint(err), "FUSE_HANDLE_KILLPRIV_V2") {
			t.Errorf("got %v", err)
		}
	}
	if _, ok, err := mounts.At(dir); ok || err != nil {
		t.Errorf("the refused mount stays (%v)", err)
	}
}
