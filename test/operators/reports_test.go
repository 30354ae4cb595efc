package operators

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestReportingCommands(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, MasterArgs: withPage})
	one := dial(t, c, hostile)
	files := one.OS(t.Context())
	expect.NoError(t, files.MkdirAll("/a/b", 0o755))
	write(t, one, "/a/b/\x1b[2J", 8192)
	write(t, one, "/a/sparse", 0)
	expect.NoError(t, files.Truncate("/a/sparse", 1<<30))
	expect.NoError(t, files.Link("/a/b/\x1b[2J", "/a/link"))
	expect.NoError(t, files.Symlink("b", "/a/s"))

	for command, want := range map[string]string{
		"health": `"severity": "ok"`, "top": `"by_operation"`, "events": "chunkserver registered", "sessions list": "onerror",
		"df": `"free_bytes"`, "fsck": `"findings": []`, "feature-level": `"newest_level"`, "quarantine": "[]", "web login": `"url": "http://127.0.0.1:`,
		"stat :/a/s": `"target": "b"`, "ls -R": `"path": "/a/b/\u001b[2J"`, "du -s :/a": `"apparent_bytes": 1073750017`,
	} {
		if out := tool(t, c, 0, want, append(strings.Fields(command), "--json")...); !json.Valid([]byte(out)) {
			t.Errorf("%s --json printed %s", command, out)
		}
	}
	var usage []struct{ Bytes, Files, Directories uint64 }
	expect.NoError(t, json.Unmarshal([]byte(tool(t, c, 0, "", "du", "--json", "-d", "1")), &usage))
	if len(usage) != 2 || usage[0].Bytes < 8192 || usage[0].Bytes >= 2*8192 || usage[0].Files != 3 || usage[1].Directories != 3 {
		t.Errorf("du counts holes or hard links: %+v", usage)
	}
	tool(t, c, 1, "1 file\t/a/b\n", "du", "-ah", ":/absent", ":/a/b")

	out, _ := c.Tool("doctor").Wait(webLimit) // its status depends on the machine
	for _, want := range []string{"All 3 servers", "The clocks agree", "All servers run version"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q from doctor:\n%s", want, out)
		}
	}
	tool(t, c, 0, "writes stop if one more chunkserver fails", "maintenance", "1", "on")
	tool(t, c, 0, "writes stop: 1 chunkserver left for new chunks, but a write needs 2", "maintenance", "2", "on")
	tool(t, c, 2, "writes are blocked", "health")
	tool(t, c, 2, "unknown flag", "health", "--jsno")
	tool(t, c, 0, "BLOCKED", "status")
	late, err := client.Dial(t.Context(), c.MasterList(), client.Options{IOTimeout: time.Second, Credentials: c.Credentials()})
	expect.NoError(t, err)
	if err := late.OS(t.Context()).WriteFile("/late", []byte("x"), 0o644); err == nil {
		t.Error("the warning is wrong: a write succeeded")
	}
	late.Close()
	one.Close()
	c.Stop()
	tool(t, c, 2, "no master is serving", "health")
}

func TestEndingASessionFreesItsLocks(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, MasterArgs: []string{"--lease-time", "2s", "--session-timeout", "6s"}})
	lock := func(one *client.Client) error {
		f, err := one.OpenFile(t.Context(), "/f", os.O_RDWR|os.O_CREATE, 0o666)
		expect.NoError(t, err)
		_, err = f.SetLock(t.Context(), client.Lock{Mode: client.LockExclusive, Owner: 1, End: 1}, false)
		return err
	}
	stuck, other := dial(t, c, "stuck"), dial(t, c, "other")
	expect.NoError(t, lock(stuck))
	if lock(other) == nil {
		t.Fatal("the lock was granted twice")
	}
	status, err := c.Status()
	expect.NoError(t, err)
	tool(t, c, 1, "there is no session 999", "sessions", "end", "999")
	for _, s := range status.Sessions {
		if s.Client == "stuck" {
			tool(t, c, 0, "has ended", "sessions", "end", fmt.Sprint(s.Session))
		}
	}
	expect.NoError(t, lock(other))
	tool(t, c, 0, "an operator ended it", "events")
	cluster.Until(t, time.Minute, "the client has a new session", func() error { return stuck.MkdirAll(t.Context(), "/d", 0o755) })
}
