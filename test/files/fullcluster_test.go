package files

import (
	"bytes"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// appendOnly returns the error of write(2) and, like a shell, ignores that of close(2).
func appendOnly(t *testing.T, path string, data []byte) error {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	expect.NoError(t, err)
	defer f.Close()
	_, err = f.Write(data)
	return err
}

func TestFullCluster(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 3, DiskBytes: 16 << 20})
	for i, p := range c.Chunkservers { // each takes a different part of the failing write
		expect.NoError(t, unix.Mount("", p.Dir, "", unix.MS_REMOUNT, fmt.Sprintf("size=%dk", 9000-200*i)))
	}
	a, b := c.Mount().Path, c.Mount().Path
	wantENOSPC(t, writeKiB(a+"/big", 16<<10))

	data := bytes.Repeat([]byte{7}, 1<<20)
	for i, dir := range []string{a, b, c.Mount().Path} {
		wantENOSPC(t, appendOnly(t, fmt.Sprint(dir, "/new", i), data))
	}
	for range 2 {
		wantENOSPC(t, appendOnly(t, b+"/big", data))
	}
	c.WaitHealthy(30 * time.Second)

	f, err := os.OpenFile(b+"/big", os.O_WRONLY, 0)
	expect.NoError(t, err)
	_, err = f.Write(data) // an overwrite needs no space
	expect.NoError(t, err)
	expect.NoError(t, f.Close())
	got, err := os.ReadFile(a + "/big")
	if expect.NoError(t, err); len(got) < 8<<20 || bytes.Count(got, []byte{7}) != len(got) {
		t.Errorf("%d of %d bytes are as written", bytes.Count(got, []byte{7}), len(got))
	}
	expect.NoError(t, os.Remove(a+"/big"))
	expect.NoError(t, appendOnly(t, b+"/new1", data))
}
