package operators

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("flood stat", func(args []string) error {
		for i := 0; ; i++ {
			_, _ = os.Stat(filepath.Join(args[0], strconv.Itoa(i))) // the kernel has not cached the answer
		}
	})
}

// untilLine repeats a command until a line of its output matches a pattern, whose arguments are literal.
// It returns the output's first line and that one.
func untilLine(t *testing.T, c *cluster.Cluster, command []string, pattern string, args ...any) (lines [2]string) {
	t.Helper()
	for i, arg := range args {
		args[i] = regexp.QuoteMeta(fmt.Sprint(arg))
	}
	line := regexp.MustCompile("(?m)^.*(?:" + fmt.Sprintf(pattern, args...) + ").*")
	cluster.Until(t, 30*time.Second, fmt.Sprintf("%v prints %v", command, line), func() error {
		out := tool(t, c, 0, "", command...)
		if !line.MatchString(out) {
			return fmt.Errorf("it prints\n%s", out)
		}
		lines = [2]string{strings.Split(out, "\n")[0], line.FindString(out)}
		t.Logf("distrifs %s: %s", command[0], lines[1])
		return nil
	})
	return lines
}

// sessionOf returns the session of a mount, once there is only one.
func sessionOf(t *testing.T, c *cluster.Cluster, m *cluster.Mount) (id string) {
	t.Helper()
	cluster.Until(t, time.Minute, "the mount has one session", func() error {
		status, err := c.Status()
		var found []string
		for _, s := range status.GetSessions() {
			if strings.HasSuffix(s.Client, " "+m.Path) {
				found = append(found, fmt.Sprint(s.Session))
			}
		}
		if len(found) != 1 {
			return fmt.Errorf("it has %v: %v", found, err)
		}
		id = found[0]
		return nil
	})
	return id
}

func TestOneCommandNamesEachCulprit(t *testing.T) {
	t.Parallel()
	cluster.NeedsRoot(t, "to mount a slow disk")
	cluster.NeedsLeases(t)
	const diskBytes = 64 << 20
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, Memory: true, DiskBytes: diskBytes, Background: -1, MasterArgs: []string{"--lease-time", "30s"}})
	disk, server := c.FaultyDisk("slow", 10_000*diskBytes), c.Chunkservers[0] // so large that it gets all new chunks
	server.Stop()
	server.Args = append([]string{"--dir", disk.Path}, server.Args...)
	server.Launch()
	cluster.Until(t, time.Minute, "the disk is in service", func() error {
		status, err := c.Status()
		if slices.ContainsFunc(status.GetNodes(), func(n *pb.NodeStatus) bool { return n.Alive && !n.Reporting && len(n.Disks) == 2 }) {
			return nil
		}
		return fmt.Errorf("the chunkservers are %v: %v", status.GetNodes(), err)
	})
	a, b := c.Mount("--memory-limit", "64MiB"), c.Mount() // for a write buffer of 4 MiB
	other := sessionOf(t, c, b)
	trace := func(job *cluster.Job) []string { return []string{"trace", a.Path, "--pid", strconv.Itoa(job.Pid())} }
	write := func(name string, args ...string) *cluster.Job {
		return c.Command("/", "dd", append([]string{"if=/dev/zero", "of=" + a.Path + "/" + name}, args...)...)
	}

	t.Log("a slow disk")
	disk.Become(cluster.SlowDisk(40 * time.Millisecond))
	synced := write("db", "bs=4k", "count=1", "conv=fsync")
	synced.Must()
	slow := untilLine(t, c, trace(synced), `dd\[\d+\] +fsync %s/db +disk %s of chunkserver \d \(%s\)`, a.Path, disk.Path, server.Address)
	load := write("load", "bs=4k", "oflag=dsync")
	untilLine(t, c, []string{"top"}, `mean +disk\n.* ms +%s of \d$`, disk.Path)
	load.Kill()

	t.Log("a full write buffer")
	bulk := write("bulk", "bs=1M", "count=32")
	untilLine(t, c, trace(bulk), `write %s/bulk +the write buffer, behind disk %s `, a.Path, disk.Path)
	disk.Become(cluster.NoFault)
	bulk.Must()

	t.Log("a stopped client with a lease")
	c.Shell(b.Path, "mkdir flooded; touch lock; echo data >shared")
	c.Shell(a.Path, "ls")
	c.Shell(b.Path, "echo more >>shared")
	b.Pause()
	reader := c.Command("/", "cat", a.Path+"/shared")
	untilLine(t, c, trace(reader), `unfinished +cat\[\d+\] +\w+ %s/shared +a recall from session %s \(.* mount %s\)`, a.Path, other, b.Path)
	untilLine(t, c, []string{"top"}, `^session %s .* does not report`, other)
	b.Resume()
	reader.Must()
	recall := untilLine(t, c, trace(reader), `s +cat\[\d+\] +\w+ %s/shared +a recall from session %s `, a.Path, other)

	t.Log("a held lock")
	holder := c.Command("/", "flock", b.Path+"/lock", "sh", "-c", "echo locked; sleep 1000")
	expect.Printed(t, holder, time.Minute, "locked")
	waiter := c.Command("/", "flock", a.Path+"/lock", "true")
	lock := untilLine(t, c, trace(waiter), `unfinished +flock\[\d+\] +setlkw %s/lock +a lock held by process %s of session %s `, a.Path, fmt.Sprint(holder.Pid()), other)
	holder.Kill()
	waiter.Must()

	sample := steps(t, "docs/TROUBLESHOOTING.md#it-is-slow", "/db/wal", "/db", "/report", "/shared", "/job.lock", "/lock",
		"/mnt/distrifs", a.Path, "/data/b", disk.Path)[0]
	callAndLesserCauses := regexp.MustCompile(`cat\[\d+\] \w+| for [\d.]+ [µm]?s\b.*|$`)
	expect.NoError(t, sample.Match(strings.Join([]string{slow[0], slow[1], recall[1], lock[1]}, "\n"), callAndLesserCauses))

	t.Log("a process that floods stat")
	flood := c.Job("flood stat", b.Path+"/flooded")
	untilLine(t, c, []string{"top", "--by", "process"}, `client\n.* lookup +\S+\[%s\] of root +%s `, fmt.Sprint(flood.Pid()), other)
	untilLine(t, c, []string{"top", "--by", "path"}, `client\n.* lookup +/flooded +%s `, other)
	untilLine(t, c, []string{"top", "--by", "user", "--json"}, `^\{"by":"user",.*"rows":\[\{"calls":\d+.*"uid":0,`)
	untilLine(t, c, []string{"top"}, `most frequent\n%s .* lookup$`, other)
	flood.Kill()

	t.Log("a slow master")
	c.Master.Pause()
	df := c.Command("/", "stat", "-f", a.Path)
	untilLine(t, c, trace(df), `unfinished +stat\[\d+\] +statfs %s +the master$`, a.Path)
	c.Master.Resume()
	df.Must()

	t.Log("nobody else may see the calls")
	program := filepath.Join(c.Dir, "distrifs")
	c.Command("/", "install", cluster.Binary(t, "distrifs"), program).Must()
	stranger := c.Command("/", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", program, "trace", a.Path)
	expect.Contains(t, "trace", expect.Exit(t, "trace", stranger, time.Minute, 0), "no call has taken")
}

func TestLimitsOfAMount(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Masters: 3, Chunkservers: 1, Memory: true, Secure: true, Background: -1})
	a, b := c.Mount("-o", "write-limit=2MiB/s,ops-limit=9000"), c.Mount()
	slowed := func(limit, script string) {
		t.Helper()
		began := time.Now()
		if c.Shell(a.Path, script); time.Since(began) < 800*time.Millisecond {
			t.Errorf("%s took only %v", script, time.Since(began))
		}
		untilLine(t, c, []string{"trace", a.Path}, ` the %s limit$`, limit)
	}
	slowed("write", "dd if=/dev/zero of=file bs=1M count=2")
	tool(t, c, 0, "write 2.0 MiB/s, ops 20/s", "sessions", "limit", sessionOf(t, c, a), "--ops", "20")
	slowed("ops", "for i in $(seq 20); do test ! -e missing$i; done")
	tool(t, c, 0, ": read 1.0 KiB/s\n", "sessions", "limit", sessionOf(t, c, a), "--read", "1K", "--write", "0", "--ops", "none")

	// The reader holds the locks of its pages for minutes, and the other mount's write needs those. The limits
	// yield to recalls and to a recovery, so each reader has more to read than it can finish meanwhile.
	c.Shell(b.Path, "head -c 2M /dev/urandom >shared; truncate -s 1T shared")
	reader := c.Command("/", "cksum", a.Path+"/shared")
	waiting := func(name string) {
		untilLine(t, c, []string{"trace", a.Path}, `unfinished .* read %s/%s +the read limit$`, a.Path, name)
	}
	waiting("shared")
	if !cluster.WithoutLeases() {
		expect.Exit(t, "a write beside the reader", c.Command(b.Path, "sh", "-c", "echo more >>shared"), 10*time.Second, 0)

		// So does the size that a close pushes, after the reader has gone on to later pages.
		log, err := os.OpenFile(b.Path+"/shared", os.O_WRONLY|os.O_APPEND, 0)
		expect.NoError(t, err)
		_, err = log.WriteString("more")
		expect.NoError(t, err)
		waiting("shared")
		began := time.Now()
		if expect.NoError(t, log.Close()); time.Since(began) > 10*time.Second {
			t.Errorf("a close beside the reader took %v", time.Since(began))
		}
	}

	// Neither do delayed calls keep the mount from restarting.
	if out, err := a.Restart(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	a.Crash()
	c.FailOver(cluster.TransferLeader)()
	stop := filepath.Join(t.TempDir(), "stop")
	second := c.Command(a.Path, "sh", "-ec", `until [ -e "$0" ]; do dd if=file of=/dev/null bs=1M iflag=direct status=none; done`, stop)
	waiting("file")
	untilLine(t, c, []string{"sessions", "list"}, ` %s .* read 1.0 KiB/s$`, a.Path)
	var reply struct{ Limits map[string]uint64 }
	expect.NoError(t, json.Unmarshal([]byte(tool(t, c, 0, "", "sessions", "limit", sessionOf(t, c, a), "--read", "0", "--json")), &reply))
	if len(reply.Limits) != 3 || reply.Limits["read_bytes"] != 0 {
		t.Errorf("the limits are %v", reply.Limits)
	}
	expect.NoError(t, os.WriteFile(stop, nil, 0o600))
	second.Must()
	c.Shell(b.Path, ": >shared")
	reader.Must()
	tool(t, c, 0, "changed the limits of session", "events")

	viewer := []string{"--credentials", c.Join("viewer", auth.RoleViewer, nil)}
	tool(t, c, 0, "operations/s", append(viewer, "top")...)
	tool(t, c, 1, "need the role admin", append(viewer, "top", "--by", "path")...)
	tool(t, c, 1, "there is no such session", "sessions", "limit", "999", "--ops", "1")
}

func TestDiagnosisCommandsRefuseBadArgumentsInOneLine(t *testing.T) {
	c := cluster.Bare(t)
	for line, want := range map[string]string{
		"top --by disk":                 "expected client, user, process or path",
		"trace":                         "expected MOUNT",
		"trace /":                       "is not in a DistriFS mount",
		"trace / --pid 0":               "above 0",
		"trace / --pid x":               "expected a whole number",
		"trace / --slower 10":           "--slower",
		"sessions limit":                "expected ID",
		"sessions limit x --ops 1":      "invalid session",
		"sessions limit 1":              "expected --read, --write or --ops",
		"sessions limit 1 --ops -1":     "whole number of calls",
		"sessions limit 1 --read 10":    "give a unit",
		"sessions limit 1 --read 8Mb/s": "may mean bits or bytes",
		"sessions limit 1 --write fast": "is not a rate",
		"sessions end 1 --ops 1":        "only to 'sessions limit'",
	} {
		out := expect.Exit(t, line, c.Command("/", cluster.Binary(t, "distrifs"), strings.Fields(line)...), time.Minute, 1)
		if !strings.Contains(out, want) || strings.Count(out, "\n") != 1 {
			t.Errorf("%s: want one line with %q, got %q", line, want, out)
		}
	}
}
