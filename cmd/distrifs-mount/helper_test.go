package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/fusefs"
)

// planned are the settings and the plan that options lead to.
func planned(t *testing.T, options ...string) (*settings, plan, error) {
	t.Helper()
	_, s := newCommand(nil)
	*s.options = options
	p, err := s.plan("host:1:/a,b", "mountpoint")
	return s, p, err
}

func TestOwnFlagsAsOptions(t *testing.T) {
	s, p, err := planned(t, "ro,io-timeout=5m,read-limit=1MiB", "memory-limit=80MiB,dial-timeout=1s,log-file=/l,log-level=debug,hard")
	if err != nil {
		t.Fatal(err)
	}
	if !p.options.ReadOnly || *s.ioTimeout != 5*time.Minute || *s.readLimit != 1<<20 || *s.memoryLimit != 80<<20 ||
		*s.dialTimeout != time.Second || *s.logFile != "/l" || s.effectiveIOTimeout() != forever {
		t.Errorf("%+v, %v", p.options, s.values())
	}
	if s, _, err := planned(t, "hard,io-timeout=5m,soft"); err != nil || s.effectiveIOTimeout() != 5*time.Minute {
		t.Errorf("soft: %v, %v", s.effectiveIOTimeout(), err)
	}
	for _, bad := range []string{"hard=1", "io-timeout", "io-timeout=", "read-ahead=much", "foreground=true", "options=ro", "sloppy=true", "help=true", "nonsense"} { // L14
		if _, _, err := planned(t, bad); !cli.IsUsage(err) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestBufferSizesAreAcceptedWithoutEffect(t *testing.T) {
	cmd, s := newCommand(nil)
	if err := cmd.ParseFlags([]string{"--read-ahead", "1MiB", "--write-buffer=8MiB", "-o", "read-ahead=2MiB,write-buffer=1GiB"}); err != nil {
		t.Fatal(err)
	}
	p, err := s.plan("host:1", "mountpoint")
	if shown := p.options.Description + cmd.UsageString(); err != nil || strings.Contains(shown, "read-ahead") || strings.Contains(shown, "write-buffer") {
		t.Errorf("%s: %v", shown, err)
	}
	running := fusefs.Options{Description: p.options.Description + ",read-ahead=8MiB,write-buffer=64MiB"}
	call := mountCall{options: &[]string{"remount,ro,write-buffer=4MiB"}, sloppy: new(bool)}
	if _, err := call.overlay(running, "none"); err != nil {
		t.Error(err)
	}
}

func TestWhatARemountMayChange(t *testing.T) {
	_, p, err := planned(t, "io-timeout=5m,hard,suid,fsname=name")
	if err != nil {
		t.Fatal(err)
	}
	running := fusefs.Options{FSName: "name", Subtype: "distrifs", Suid: true, Description: p.options.Description}
	overlay := func(source string, options ...string) (fusefs.Options, error) {
		sloppy := false
		call := mountCall{options: &options, sloppy: &sloppy}
		return call.overlay(running, source)
	}
	got, err := overlay("host:1:/a,b", "rw,nosuid,user_id=0,group_id=0,max_read=1048576,default_permissions,allow_other", "remount,ro,noatime,io-timeout=300s,hard,fsname=name")
	if err != nil || !got.ReadOnly || !got.NoAtime || got.Suid {
		t.Errorf("%+v, %v", got, err)
	}
	for _, source := range []string{"none", "name"} {
		if got, err := overlay(source, "remount"); err != nil || !got.Suid || got.Dev {
			t.Errorf("from %s: %+v, %v", source, got, err)
		}
	}
	for _, bad := range []string{"io-timeout=4m", "soft", "memory-limit=1GiB", "subtype=x", "fsname=x", "debug", "fd=3", "inode32", "sync"} {
		if _, err := overlay("none", "remount,"+bad); err == nil || !strings.Contains(err.Error(), strings.Split(bad, "=")[0]) && !strings.Contains(err.Error(), "hard is true") {
			t.Errorf("%s: %v", bad, err)
		}
	}
	if _, err := overlay("other:1", "remount"); err == nil {
		t.Error("another source was accepted")
	}
}

func TestExitCode(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, c := range []struct {
		ctx  context.Context
		err  error
		want int
	}{
		{t.Context(), nil, 0},
		{t.Context(), fmt.Errorf("mount: %w", cli.Usagef("no")), exitUsage},
		{t.Context(), fmt.Errorf("mount: %w", unix.EPERM), exitUsage},
		{t.Context(), fmt.Errorf("%w: no memory", errStart), exitSystem},
		{t.Context(), errors.New("no master"), exitFailed},
		{ended, errors.New("no master"), exitInterrupted},
	} {
		if got := exitCode(c.ctx, c.err); got != c.want {
			t.Errorf("%v: %d, want %d", c.err, got, c.want)
		}
	}
}

func TestHelperNames(t *testing.T) {
	for program, want := range map[string]bool{
		"/sbin/mount.distrifs": true, "mount.fuse.distrifs": true, "/sbin/umount.fuse.distrifs": true, "umount.distrifs": true,
		"/usr/bin/distrifs-mount": false, "mount.ext4": false, "distrifs": false,
	} {
		if got := helperOf(program) != nil; got != want {
			t.Errorf("%s is a helper: %v", program, got)
		}
	}
}

func TestWithoutNamespace(t *testing.T) {
	for _, args := range []string{"m -N 7 a b", "m a -N7 b", "m a b --namespace 7", "m --namespace=7 a b"} {
		if got := withoutNamespace(strings.Fields(args)); !slices.Equal(got, []string{"m", "a", "b"}) {
			t.Errorf("%s: %q", args, got)
		}
	}
}

func TestAMountIsHardUnlessItAsksForSoft(t *testing.T) {
	for options, want := range map[string]time.Duration{
		"rw": forever, "soft": time.Minute, "io-timeout=1m": time.Minute, "io-timeout=5s,hard": forever,
		"hard,io-timeout=5s": forever, "soft,hard": forever, "hard,soft": time.Minute,
	} {
		s, p, err := planned(t, options)
		if err != nil || s.effectiveIOTimeout() != want || p.options.Hard != (want == forever) {
			t.Fatalf("%s: %v, %v", options, s.effectiveIOTimeout(), err)
		}
		args, _ := s.workerArgs("host", p)
		_, worker := newCommand(nil)
		if err := worker.flags.Parse(args); err != nil {
			t.Fatal(err)
		}
		if _, err := worker.plan("host", "dir"); err != nil || worker.effectiveIOTimeout() != want {
			t.Errorf("%s: its worker has %v, %v", options, worker.effectiveIOTimeout(), err)
		}
		call := mountCall{options: &[]string{"remount," + options}, sloppy: new(bool)}
		if _, err := call.overlay(fusefs.Options{Description: p.options.Description}, "none"); err != nil {
			t.Errorf("%s: remount: %v", options, err)
		}
	}
}
